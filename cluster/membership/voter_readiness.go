package membership

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/concurrent"
)

// callRole asks the leader for the [role] of the node with a Raft id.
const callRole rpc.Method[string, role] = "role"

// voteInterval is how often a node checks whether it has got its vote.
const voteInterval = 20 * time.Millisecond

// role is what a node is in the committed configuration.
type role string

const (
	roleNone     role = "" // the node was removed, or has never joined
	roleNonvoter role = "nonvoter"
	roleVoter    role = "voter"
)

// handleRole returns the role of a node. It reads the configuration while no change is in progress,
// and then lets a majority confirm this leader, so that there can't be a newer configuration.
func (m *Manager) handleRole(ctx context.Context, raftID string) (role, error) {
	if err := m.lockMembers(ctx); err != nil {
		return roleNone, err
	}
	defer m.unlockMembers()
	member, isMember := peer.FindMember(m.peers.Members(), raftID)
	if err := m.raft.ConfirmLeadership(ctx); err != nil {
		return roleNone, err
	}
	switch {
	case !isMember:
		return roleNone, nil
	case !member.Voter:
		return roleNonvoter, nil
	}
	return roleVoter, nil
}

// VoteError returns nil if the promotion of this node to a voter is committed, or if it is a read
// replica. Otherwise the error is a [fault.ErrNotReady].
func (m *Manager) VoteError() error {
	if m.gossip.Self().NonVoter {
		return nil
	}
	if m.voteConfirmed.Load() && m.isVoter() {
		return nil
	}
	return fmt.Errorf("%w: this node is serving requests but is not a voter yet; "+
		"do not stop other nodes until it is promoted. "+
		"It will be promoted once it is healthy and all voters respond. "+
		"Voters that have been unreachable for at least %s are ignored",
		fault.ErrNotReady, replaceAfter)
}

func (m *Manager) isVoter() bool { return slices.Contains(m.peers.Voters(), m.RaftID()) }

// watchVote asks the leader until the leader confirms that this node is a voter, and again after
// the vote was lost. The node's own configuration is not enough: it may be outdated, or not
// committed. watchVote returns when ctx ends, and immediately on a read replica.
func (m *Manager) watchVote(ctx context.Context) {
	for !m.gossip.Self().NonVoter {
		interval := voteInterval
		switch {
		case !m.isVoter():
			m.voteConfirmed.Store(false)
		case m.voteConfirmed.Load():
			interval = peer.StatusInterval
		default:
			asking, cancel := context.WithTimeout(ctx, joinTimeout)
			role, err := callRole.Send(asking, m.raft.CallLeaderIdempotent, m.RaftID())
			cancel()
			m.voteConfirmed.Store(err == nil && role == roleVoter)
		}
		if !concurrent.SleepAligned(ctx, interval) {
			return
		}
	}
}
