package membership

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/audit"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/registry"
)

// callJoin asks the leader to add this node to the cluster. The response is the id of the cluster.
const callJoin rpc.Method[peer.Member, string] = "join"

// joinVia asks the members of a cluster to add this node. Only the leader can add it.
func (m *Manager) joinVia(ctx context.Context, members []peer.Info) error {
	for _, n := range members[1:] {
		if n.ClusterID != members[0].ClusterID {
			return fmt.Errorf("join addresses must belong to one cluster, "+
				"but found two different clusters: %s (node %q) and %s (node %q); "+
				"if you ran 'muster recover', stop any node that still has the old cluster's data",
				members[0].ClusterID, members[0].Name, n.ClusterID, n.Name)
		}
	}

	var errs []error
	for _, n := range members {
		ctx, cancel := context.WithTimeout(ctx, joinTimeout)
		clusterID, err := callJoin.Call(ctx, m.peers, n.RaftID, m.peers.Self())
		cancel()
		if err == nil {
			return m.setCluster(clusterID)
		}
		repeatsFirst := len(errs) > 0 && errs[0].Error() == err.Error()
		if !errors.Is(err, fault.ErrNotLeader) && !repeatsFirst {
			errs = append(errs, err)
		}
	}
	if len(errs) == 0 {
		return waitingError{fmt.Errorf(
			"cannot join cluster %s because it has no leader; start enough voters to restore quorum. "+
				"If a majority of voters have lost their data, run 'muster recover' on a surviving node such as %q",
			members[0].ClusterID, members[0].Name)}
	}
	return errors.Join(errs...)
}

// handleJoin adds a node to the cluster as a nonvoter.
// The [planner] promotes it when it is healthy.
func (m *Manager) handleJoin(ctx context.Context, node peer.Member) (clusterID string, err error) {
	if err := m.lockMembers(ctx); err != nil {
		return "", err
	}
	defer m.unlockMembers()

	// Followers check the limit too. If the cluster is full, the gossip of the new node has no room
	// for all members, so that node may not know the leader.
	if _, err := m.peers.Member(node.RaftID); err != nil && len(m.peers.Members()) >= peer.MaxMembers {
		m.RefusedJoins.Add(1)
		return "", fault.Conflictf(
			"the cluster has reached the limit of %d members; remove one with 'muster cluster remove'",
			peer.MaxMembers)
	}
	if !m.raft.IsLeader() || m.JoinedCluster() == "" {
		return "", fault.ErrNotLeader
	}
	if err := m.checkJoin(node); err != nil {
		return "", fmt.Errorf("join request rejected: %w", err)
	}

	err = m.raft.ChangeMember(ctx, raft.AddNonvoter, node)
	audit.Log(m.log, slog.LevelInfo, err, "node joined",
		"node", node.Name, "raft_id", node.RaftID, "peer", node.PeerAddr, "by", "itself")
	return m.JoinedCluster(), err
}

// checkJoin returns why a node can't join, or nil.
func (m *Manager) checkJoin(node peer.Member) error {
	tooLong := len(node.Name)+len(node.RaftID) > registry.MaxNameBytes ||
		len(node.PeerAddr) > memberlist.MetaMaxSize
	malformed := node.Name == "" || peer.ParseMember(node.RaftAddress()) != node
	if tooLong || malformed {
		return errors.New("invalid node name, Raft ID or address: value is empty, too long, or contains '/' or '@'")
	}

	for _, other := range m.leaderView() {
		if other.RaftID == node.RaftID {
			continue
		}
		sameName := other.Name == node.Name || other.CurrentName() == node.Name
		if sameName && other.FailingFor < replaceAfter {
			return fmt.Errorf("the name %q is in use by another member (%s); set a different node-id. "+
				"To replace that member instead, wait until it has been unreachable for %s",
				node.Name, other.RaftID, replaceAfter)
		}
	}

	if used := m.raft.SupportedCommands(); node.CommandVersion < used {
		return fmt.Errorf(
			"node supports Raft commands up to version %d, but the cluster uses version %d; upgrade Muster on the node",
			node.CommandVersion, used)
	}
	return nil
}
