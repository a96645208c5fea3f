package membership

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// A node logs why it has no cluster after joinWarningDelay, if the reason has been the same for
	// reasonWarningDelay.
	joinWarningDelay   = 5 * time.Second
	reasonWarningDelay = 3 * time.Second

	joinInterval = 100 * time.Millisecond // between two tries to find a cluster
	joinTimeout  = 5 * time.Second        // for the response of another node
)

// findCluster joins a cluster, or forms a new one with other nodes.
// It returns when the node is a member.
func (m *Manager) findCluster(ctx context.Context) {
	m.gossip.AwaitFirstJoin(ctx)
	reasons := reasonFilter{start: time.Now()}
	for m.JoinedCluster() == "" {
		if m.deciding.Acquire(ctx, 1) != nil {
			return
		}
		err := m.tryFindCluster(ctx)
		m.deciding.Release(1)
		if err != nil {
			m.notFound.Store(&err)
			if ctx.Err() == nil && reasons.shouldLog(err, time.Now()) {
				m.log.Warn("not part of a cluster yet; retrying", "reason", err)
			}
		}
		if !concurrent.Sleep(ctx, joinInterval) {
			return
		}
	}
}

func (m *Manager) tryFindCluster(ctx context.Context) error {
	identity := m.record()
	vote := identity.Vote
	if identity.ClusterID != "" {
		return nil // An operator has formed a cluster.
	}

	nodes := m.gossip.Nodes()
	if vote != nil {
		hasFormed := len(m.peers.Members()) > 0 || len(membersOf(nodes, vote.ClusterID)) > 0
		if hasFormed {
			return m.setCluster(vote.ClusterID)
		}
	}

	members := membersOf(nodes, m.joinableClusters(nodes)...)
	switch {
	case vote != nil && vote.Voters[0].RaftID == m.RaftID():
		return m.bootstrap(ctx, *vote) // An earlier try to form the cluster was interrupted.
	case vote != nil:
		first := vote.Voters[0]
		return waitingError{fmt.Errorf(
			"cannot finish bootstrapping cluster %s without node %q at %s. "+
				"Restart that node. If it is permanently lost, empty the data directories of all initial voters",
			vote.ClusterID, first.Name, first.PeerAddr)}
	case len(members) > 0:
		return m.joinVia(ctx, members)
	case len(identity.SeenClusters) > 0 && m.config.Rejoin.ClusterID == "":
		return waitingError{m.describeSeen(identity.SeenClusters)}
	case m.gossip.Self().BootstrapExpect > 0:
		m.waitedWith = nodes
		return m.tryBootstrap(ctx, nodes)
	case m.config.Rejoin.ClusterID != "":
		return waitingError{fmt.Errorf(
			"this node must rejoin its previous cluster %s, but no members of that cluster were found; "+
				"start the other nodes, or empty this node's data directory if that cluster is permanently lost",
			m.config.Rejoin.ClusterID)}
	default:
		return waitingError{errors.New(
			"no existing cluster found, and bootstrap-expect is not set; start the nodes listed in the join setting, " +
				"or run 'muster cluster init' to bootstrap a new cluster")}
	}
}

// joinableClusters returns the clusters of the given nodes that this node may join. It is not
// enough that gossip has found a member of a cluster: this node may have got the address of a
// former member of an unrelated cluster, whose nodes still send gossip there. An operator must have
// connected this node with the cluster, for example by --join.
func (m *Manager) joinableClusters(nodes []peer.Info) (clusters []string) {
	if m.config.Rejoin.ClusterID != "" {
		return []string{m.config.Rejoin.ClusterID}
	}
	for _, n := range nodes {
		if n.ClusterID == "" {
			continue
		}
		// If more voters wait than are expected, some of them form the cluster and the rest join
		// it.
		waitedTogether := slices.ContainsFunc(m.waitedWith, func(w peer.Info) bool {
			return w.RaftID == n.RaftID && w.ClusterID == ""
		})
		if waitedTogether || m.gossip.JoinNames(n.ClusterID) {
			clusters = append(clusters, n.ClusterID)
		}
	}
	return clusters
}

func membersOf(nodes []peer.Info, clusters ...string) []peer.Info {
	return slices.DeleteFunc(slices.Clone(nodes), func(n peer.Info) bool {
		return !slices.Contains(clusters, n.ClusterID)
	})
}

// WaitsFor returns why this node knows no members yet, and what can be done about it.
func (m *Manager) WaitsFor() string {
	if id := m.JoinedCluster(); id != "" {
		return fmt.Sprintf("this node joined cluster %s and is waiting to hear from the leader; "+
			"if this persists, make sure the leader can connect to %s "+
			"(check the firewall and the peer-addr and advertise-peer settings)",
			id, m.peers.Self().PeerAddr)
	}

	reason := "this node is not part of a cluster yet: "
	if err := m.notFound.Load(); err != nil {
		reason += (*err).Error()
	} else {
		reason += "it has just started"
	}
	if problem := m.gossip.JoinProblem(); problem != "" {
		reason += "; " + problem
	}
	return reason
}

// waitingError is why a node has no cluster yet although nothing is wrong, for example because
// other nodes have not started.
type waitingError struct{ error }

// reasonFilter selects the reasons for having no cluster that are worth a warning.
type reasonFilter struct {
	start   time.Time // when the search began
	current string    // the latest reason
	changed time.Time // when the latest reason first appeared
	logged  string    // the last reason that was logged
}

// shouldLog returns true once for each reason. A [waitingError] must first last for a while,
// because a node goes through several of them while a cluster forms normally.
func (f *reasonFilter) shouldLog(reason error, now time.Time) bool {
	if reason.Error() != f.current {
		f.current = reason.Error()
		f.changed = now
	}
	if f.current == f.logged {
		return false
	}

	_, waiting := errors.AsType[waitingError](reason)
	lasts := now.Sub(f.start) >= joinWarningDelay && now.Sub(f.changed) >= reasonWarningDelay
	if waiting && !lasts {
		return false
	}
	f.logged = f.current
	return true
}

// warnLoopback warns if a member of a cluster on several machines was started again without its
// addresses.
func (m *Manager) warnLoopback() {
	own, _ := netip.ParseAddrPort(m.peers.Self().PeerAddr)
	if !own.Addr().IsLoopback() {
		return
	}
	for _, member := range m.peers.Members() {
		other, err := netip.ParseAddrPort(member.PeerAddr)
		onOtherMachine := err == nil && !other.Addr().IsLoopback()
		if onOtherMachine && member.RaftID != m.RaftID() {
			m.log.Warn("nodes on other machines cannot reach this node's loopback address",
				"peer", own, "other_node", m.peers.LabelOf(member.RaftID),
				"hint", "use routable addresses in the peer-addr, gossip-addr and join settings")
			return
		}
	}
}
