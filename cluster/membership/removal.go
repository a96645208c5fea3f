package membership

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/audit"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/concurrent"
)

// callRemove asks the leader to remove a node.
const callRemove rpc.Method[removeRequest, rpc.None] = "remove"

// quorumCheckTimeout is how long the other voters may take to respond before a voter is removed.
const quorumCheckTimeout = 2 * time.Second

type removeRequest struct {
	RaftID string `json:"raft_id"`
	Force  bool   `json:"force,omitempty"`
	Reason string `json:"reason,omitempty"`
}

// Remove removes the member with a Raft id permanently. It can be called on any node. If the member
// is the leader, it first transfers its leadership. The leader logs the reason.
//
// The error is [fault.ErrNodeNotFound], or [fault.ErrConflict] if the other voters would have no
// quorum. The parameter force skips the check of the quorum.
func (m *Manager) Remove(ctx context.Context, raftID string, force bool, reason string) error {
	request := removeRequest{RaftID: raftID, Force: force, Reason: reason}
	_, err := callRemove.Send(ctx, m.raft.CallLeader, request)
	return err
}

func (m *Manager) handleRemove(ctx context.Context, request removeRequest) (none rpc.None, err error) {
	if err := m.lockMembers(ctx); err != nil {
		return none, err
	}
	defer m.unlockMembers()
	if !m.raft.IsLeader() {
		return none, fault.ErrNotLeader
	}

	member, err := m.peers.Member(request.RaftID)
	if err == nil && member.Voter {
		err = m.checkQuorumWithout(ctx, member.RaftID, request.Force)
	}
	if err != nil {
		return none, err
	}

	if member.RaftID == m.RaftID() {
		if _, err := m.raft.TransferToAny(ctx, "node is being removed"); err != nil {
			return none, err
		}
		return none, fault.ErrNotLeader // The caller then asks the new leader.
	}

	name := m.peers.NameOf(member.RaftID)
	err = m.raft.ChangeMember(ctx, raft.RemoveServer, member)
	audit.Log(m.log, slog.LevelInfo, err, "removed node from the cluster",
		"node", name, "raft_id", member.RaftID, "forced", request.Force, "reason", request.Reason)
	return none, err
}

// checkQuorumWithout returns an error if the cluster would lose its quorum without a voter.
func (m *Manager) checkQuorumWithout(ctx context.Context, raftID string, force bool) error {
	name := m.peers.NameOf(raftID)
	if len(m.peers.Voters()) == 1 {
		return fmt.Errorf("%w: node %q is the only voter and cannot be removed", fault.ErrConflict, name)
	}
	if force {
		return nil
	}

	others := m.peers.Refresh(ctx, quorumCheckTimeout).Filter(func(e peer.Entry) bool {
		return e.Voter && e.RaftID != raftID
	})
	responded := len(others.Filter(peer.Entry.Responds))
	if needed := len(others)/2 + 1; responded < needed {
		return fmt.Errorf("%w: removing node %q would lose quorum: only %d of the remaining %d voters "+
			"are reachable, and %d are required; restart the failed nodes or remove them first",
			fault.ErrConflict, name, responded, len(others), needed)
	}
	return nil
}

// removedError is the error of a process that takes no part in its cluster any more, a
// [fault.ErrNotReady].
type removedError string

func (e removedError) Error() string { return string(e) }

func (removedError) Is(target error) bool { return target == fault.ErrNotReady }

// Removed returns an error, a [fault.ErrNotReady], if this node was removed from its cluster or
// refused as a copy. That is final for this process.
func (m *Manager) Removed() error {
	if e := m.removed.Load(); e != nil {
		return *e
	}
	return nil
}

// watchRemoval stops Raft if this node was removed from its cluster, or refused as a copy. The
// process keeps running and reports the reason, because a process manager would restart it again
// and again if it exited. Leaders do not tell the members that they remove, so a node without a
// leader asks the other nodes.
func (m *Manager) watchRemoval(ctx context.Context) {
	for m.Removed() == nil && concurrent.SleepAligned(ctx, peer.StatusInterval) {
		leader, _ := m.raft.Leader()
		lacksLeader := leader == "" && m.JoinedCluster() != ""
		shouldAsk := lacksLeader && time.Since(m.raft.LeaderSince()) > peer.StatusInterval

		if refusal := m.peers.RefusedAsCopy(); refusal != nil {
			m.setRemoved(ctx, fmt.Sprintf(
				"%s. If this directory is actually the original, stop the other node and restart this one. "+
					"Otherwise, stop this node; you can then run 'muster recover' "+
					"to turn the copy into a separate cluster",
				refusal))
		} else if shouldAsk && m.askRemoved(ctx) {
			m.setRemoved(ctx, fmt.Sprintf(
				"this node was removed from cluster %s, and its data is no longer updated. "+
					"Stop it, or restart it with an empty data directory to join as a new node",
				m.JoinedCluster()))
		}
	}
}

// setRemoved records the reason and stops Raft. That also closes the peer port, so that no node
// mistakes a copy for the member while the original restarts.
func (m *Manager) setRemoved(ctx context.Context, reason string) {
	m.removed.Store(new(removedError(reason)))
	m.log.Warn("this node is not a cluster member; stopping Raft", "reason", reason)
	_ = m.raft.Stop(ctx) // The error is returned again when the process stops.
}

// askRemoved reports whether the leader says that this node is no member. It asks all known nodes
// in turn, until the leader responds.
func (m *Manager) askRemoved(ctx context.Context) bool {
	ids := m.MemberIDs()
	for _, n := range m.gossip.Nodes() {
		if n.ClusterID != "" && !slices.Contains(ids, n.RaftID) {
			ids = append(ids, n.RaftID)
		}
	}

	for _, id := range ids {
		ctx, cancel := context.WithTimeout(ctx, joinTimeout)
		role, err := callRole.Call(ctx, m.peers, id, m.RaftID())
		cancel()
		if err == nil {
			return role == roleNone
		}
	}
	return false
}
