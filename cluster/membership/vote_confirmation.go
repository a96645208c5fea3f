package membership

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/fault"
)

// callRole asks the leader for the [role] of the node with a Raft id.
const callRole = "role"

// role is what a node is in the committed configuration.
type role string

const (
	roleNone     role = "" // the node was removed, or has never joined
	roleNonvoter role = "nonvoter"
	roleVoter    role = "voter"
)

// handleRole responds only while no change is in progress, and if a majority confirms this leader afterwards, so that
// there can't be a newer configuration.
func (m *membership) handleRole(ctx context.Context, request []byte) ([]byte, error) {
	id := string(request)
	if err := m.lockServers(ctx); err != nil {
		return nil, err
	}
	defer m.unlockServers()
	s, isMember := serverIn(m.raft.servers(), raft.ServerID(id))
	if _, err := m.confirmer.rounds.ask(ctx); err != nil {
		return nil, fault.ErrNotLeader
	}
	switch {
	case !isMember:
		return []byte(roleNone), nil
	case s.Suffrage != raft.Voter:
		return []byte(roleNonvoter), nil
	}
	return []byte(roleVoter), nil
}

// voteWatcher finds out whether this node has its vote. The node's own configuration is not enough: it may be outdated, or not
// committed.
type voteWatcher struct {
	raft      *raftNode
	directory *directory
	router    *router
	replica   bool

	confirmed atomic.Bool // by the leader, since this node last lacked a vote
}

// VoteError returns nil if the promotion of this node to a voter is committed, or if it is a read replica. Otherwise the
// error is a [fault.ErrNotReady].
func (w *voteWatcher) VoteError() error {
	if w.replica || w.confirmed.Load() && w.isVoter() {
		return nil
	}
	return fmt.Errorf("%w: this node serves requests, but has no vote yet, so no other node may be stopped: it gets the vote when it "+
		"keeps up with the log, and all voters respond or have been unreachable for %s", fault.ErrNotReady, replaceAfter)
}

func (w *voteWatcher) isVoter() bool { return slices.Contains(w.directory.Voters(), w.raft.id) }

// run asks the leader until it confirms the vote, and again after the vote was lost. It returns when ctx ends, and
// immediately on a read replica.
func (w *voteWatcher) run(ctx context.Context) {
	for !w.replica {
		interval := leaderRetryInterval
		switch {
		case !w.isVoter():
			w.confirmed.Store(false)
		case w.confirmed.Load():
			interval = checkInterval
		default:
			w.confirmed.Store(w.askRole(ctx) == roleVoter)
		}
		if !concurrent.Sleep(ctx, interval) {
			return
		}
	}
}

// askRole returns the role of this node, or [roleNone] if no leader responds.
func (w *voteWatcher) askRole(ctx context.Context) role {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	response, err := w.router.CallLeaderIdempotent(ctx, callRole, []byte(w.raft.id))
	if err != nil {
		return roleNone
	}
	return role(response)
}
