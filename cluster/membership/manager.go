package membership

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/internal/fault"
)

// membership changes the configuration of Raft while this node is the leader, one change at a time.
type membership struct {
	identity        *identity
	raft            *raftNode
	gossip          *gossip
	directory       *directory
	contactTracker  *contactTracker
	transferrer     *transferrer
	confirmer       *confirmer
	addressSettling time.Duration
	log             *slog.Logger

	changing *semaphore.Weighted // see lockServers
	removals removals
	refusals atomic.Uint64 // of nodes, because of maxMembers
}

// lockServers blocks other changes of the configuration until [membership.unlockServers]. Hold the lock from the decision
// for a change until its commit. Otherwise a promotion could add a server again that was just removed.
//
// Raft can make a change conditional on the index of the configuration, but GetConfiguration of v1.8.0 always returns the
// index 0, which disables the condition.
func (m *membership) lockServers(ctx context.Context) error {
	if m.changing.Acquire(ctx, 1) != nil {
		return fmt.Errorf("%w: the members of the cluster are being changed; try again", fault.ErrConflict)
	}
	return nil
}

func (m *membership) unlockServers() { m.changing.Release(1) }

// promote gives a nonvoter a vote. The decision may be two checks old, so it must not add a server that was removed since.
func (m *membership) promote(ctx context.Context, id raft.ServerID) error {
	if err := m.lockServers(ctx); err != nil {
		return err
	}
	defer m.unlockServers()
	s, ok := serverIn(m.raft.servers(), id)
	if !ok || s.Suffrage == raft.Voter {
		return fmt.Errorf("server %s is no longer a nonvoter", id)
	}
	if err := m.raft.await(ctx, m.raft.AddVoter(id, s.Address, 0, enqueueTimeout)); err != nil {
		return err
	}
	m.log.Info("a node became a voter", "node", m.directory.nameOf(string(id)), "raft_id", id)
	return nil
}

// demote takes the vote of an unreachable voter away. Autopilot may call it twice for one decision.
func (m *membership) demote(ctx context.Context, id raft.ServerID) error {
	if err := m.lockServers(ctx); err != nil {
		return err
	}
	defer m.unlockServers()
	if s, ok := serverIn(m.raft.servers(), id); !ok || s.Suffrage != raft.Voter || m.contactTracker.responds(id) {
		return nil
	}
	elapsed, _ := m.contactTracker.sinceContact(id)
	if err := m.raft.await(ctx, m.raft.DemoteVoter(id, 0, enqueueTimeout)); err != nil {
		return err
	}
	m.log.Warn("an unreachable node has lost its vote, and gets it back when it returns; "+
		"if it will not return, remove it with 'muster cluster remove'",
		"node", m.directory.nameOf(string(id)), "raft_id", id, "unreachable_for", elapsed.Round(time.Second))
	return nil
}
