package membership

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// reasonWarningDelay is how long a node must wait for the same reason before it logs the reason.
	reasonWarningDelay = 3 * time.Second

	joinInterval = 100 * time.Millisecond // between two tries to find a cluster
	joinTimeout  = 5 * time.Second        // for the response of another node
)

// clusterSearch decides whether a node without a cluster joins one, forms one, or waits.
type clusterSearch struct {
	identity     *identity
	raft         *raftNode
	gossip       *gossip
	seenClusters *seenClusters
	directory    *directory
	joiner       *gossipJoiner
	bootstrapper *bootstrapper
	rejoin       Rejoin
	log          *slog.Logger

	waitedWith []gossipNode // the nodes with which this one was about to form a cluster; used only by run

	notFound atomic.Pointer[error] // why this node has found no cluster; nil before the first try
}

// run joins a cluster, or forms a new one with other nodes. It returns when the node is a member.
func (cs *clusterSearch) run(ctx context.Context) {
	cs.joiner.awaitFirstJoin(ctx)
	reasons := reasonFilter{start: time.Now()}
	for cs.identity.joinedCluster() == "" {
		if cs.bootstrapper.deciding.Acquire(ctx, 1) != nil {
			return
		}
		err := cs.tryFindCluster(ctx)
		cs.bootstrapper.deciding.Release(1)
		if err != nil {
			cs.notFound.Store(&err)
		}
		if err != nil && ctx.Err() == nil && reasons.shouldLog(err, time.Now()) {
			cs.log.Warn("this node has no cluster yet and keeps trying", "reason", err)
		}
		if !concurrent.Sleep(ctx, joinInterval) {
			return
		}
	}
}

func (cs *clusterSearch) tryFindCluster(ctx context.Context) error {
	identity := cs.identity.get()
	vote := identity.Vote
	if identity.ClusterID != "" {
		return nil // An operator has formed a cluster.
	}
	nodes := cs.gossip.aliveNodes()
	if vote != nil && (len(cs.raft.servers()) > 0 || len(membersOf(nodes, vote.ClusterID)) > 0) { // The cluster has formed.
		return cs.bootstrapper.setCluster(vote.ClusterID)
	}
	members := membersOf(nodes, cs.joinableClusters(nodes)...)
	switch {
	case vote != nil && vote.Servers[0].RaftID == cs.raft.id:
		return cs.bootstrapper.bootstrap(ctx, *vote) // It was interrupted.
	case vote != nil:
		first := vote.Servers[0]
		return waitingError{fmt.Errorf("this node has voted to form cluster %s, and waits for node %q at %s to form it: "+
			"start that node again, or, if it is lost, empty the data directories of all nodes that have voted",
			vote.ClusterID, first.Name, first.PeerAddr)}
	case len(members) > 0:
		return cs.joinVia(ctx, members)
	case len(identity.SeenClusters) > 0 && cs.rejoin.ClusterID == "":
		return waitingError{cs.seenClusters.describe(identity.SeenClusters)}
	case cs.bootstrapper.expect > 0:
		cs.waitedWith = nodes
		return cs.bootstrapper.tryBootstrap(ctx, nodes)
	case cs.rejoin.ClusterID != "":
		return waitingError{fmt.Errorf("no node of cluster %s has been found, and this node was its member and joins no other: "+
			"start the other nodes, or, if that cluster is lost, empty the data directory of this node", cs.rejoin.ClusterID)}
	default:
		return waitingError{errors.New("no node of a cluster has been found, and this node has no --bootstrap-expect: start the nodes " +
			"that --join names, or form a new cluster of all waiting nodes with 'muster cluster init'")}
	}
}

// joinableClusters returns the clusters of those nodes that this node may join. It is not enough that gossip has found a node: this
// node may have an address that a member of any cluster had before. An operator must have connected the two.
func (cs *clusterSearch) joinableClusters(nodes []gossipNode) (clusters []string) {
	if cs.rejoin.ClusterID != "" {
		return []string{cs.rejoin.ClusterID}
	}
	for _, n := range nodes {
		// If more voters wait than are expected, some form the cluster and the others join it.
		waited := slices.ContainsFunc(cs.waitedWith, func(w gossipNode) bool { return w.RaftID == n.RaftID && w.ClusterID == "" })
		if n.ClusterID != "" && (waited || cs.joiner.isConfigured(n.ClusterID)) {
			clusters = append(clusters, n.ClusterID)
		}
	}
	return clusters
}

func membersOf(nodes []gossipNode, clusters ...string) []gossipNode {
	return slices.DeleteFunc(slices.Clone(nodes), func(n gossipNode) bool { return !slices.Contains(clusters, n.ClusterID) })
}

// waitsFor returns why this node has no servers yet, and what can be done about it.
func (cs *clusterSearch) waitsFor() string {
	if id := cs.identity.joinedCluster(); id != "" {
		return fmt.Sprintf("this node has joined cluster %s, and waits for its leader: if this persists, the leader can't "+
			"connect to %s; check the firewall, and --peer-addr or --advertise-peer", id, cs.directory.self.PeerAddr)
	}
	reason := "this node has no cluster yet: "
	if err := cs.notFound.Load(); err != nil {
		reason += (*err).Error()
	} else {
		reason += "it has just started"
	}
	failures := cs.joiner.failures.Load()
	switch {
	case cs.gossip.GossipAddr() == "":
		reason += "; the name in --advertise-gossip can't be resolved"
	case failures == nil || len(cs.joiner.join) == 0:
	case len(*failures) > 0:
		reason += "; --join: " + describeFailures(*failures)
	case len(cs.gossip.aliveNodes()) < 2:
		reason += "; --join names only this node"
	}
	return reason
}

// waitingError is why a node has no cluster yet although nothing is wrong, for example because other nodes have not started.
type waitingError struct{ error }

// reasonFilter selects the reasons for having no cluster that are worth a warning.
type reasonFilter struct {
	start, changed  time.Time
	current, logged string
}

// shouldLog returns true once for a reason. A [waitingError] must last, because a node has several while a cluster forms.
func (f *reasonFilter) shouldLog(reason error, now time.Time) bool {
	if reason.Error() != f.current {
		f.current, f.changed = reason.Error(), now
	}
	_, waiting := errors.AsType[waitingError](reason)
	lasts := now.Sub(f.start) >= joinWarningDelay && now.Sub(f.changed) >= reasonWarningDelay
	if f.current == f.logged || waiting && !lasts {
		return false
	}
	f.logged = f.current
	return true
}

// warnLoopback warns if a member of a cluster on several machines was started again without its addresses.
func (cs *clusterSearch) warnLoopback() {
	own, _ := netip.ParseAddrPort(cs.directory.self.PeerAddr)
	for _, s := range cs.raft.servers() {
		other, err := netip.ParseAddrPort(serverOf(s).PeerAddr)
		if err == nil && own.Addr().IsLoopback() && !other.Addr().IsLoopback() && string(s.ID) != cs.raft.id {
			cs.log.Warn("this node has a loopback address, which the nodes on other machines can't reach: "+
				"set --peer-addr, --gossip-addr and --join", "peer", own, "other_node", cs.directory.labelOf(string(s.ID)))
			return
		}
	}
}
