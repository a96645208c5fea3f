package fsm

import (
	"context"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// RestoreGrace is how long leases do not expire after a restore. It is twice the time that
	// clients wait before they accept a cluster that has replaced the one that they knew.
	RestoreGrace        = time.Minute
	settleCheckInterval = time.Second
)

// RecentlyRestored reports whether clients may still be reconnecting after a restore.
// Leases must not expire then.
func (m *Machine) RecentlyRestored() bool { return m.current.Load().Restore().LastResult().Recent }

// SettleRestores ends [Machine.RecentlyRestored] a minute after each restore, until ctx ends. The
// end goes through the log, so a node that starts can tell an old restore from a recent one without
// a wall clock.
//
// Every node runs SettleRestores, so an election does not restart the minute. proposeAsLeader must
// propose only while its node is the leader.
func (m *Machine) SettleRestores(ctx context.Context, proposeAsLeader Propose) {
	var index uint64
	var since time.Time // when the restore at index was seen first
	for concurrent.SleepAligned(ctx, settleCheckInterval) {
		last := m.current.Load().Restore().LastResult()
		if last.Index != index {
			index = last.Index
			since = time.Now()
		}
		if last.Recent && time.Since(since) >= RestoreGrace {
			try, cancel := context.WithTimeout(ctx, stepTimeout)
			// After an error, the next check tries again.
			_, _ = proposeAsLeader(try, restoreStep{id: last.ID, kind: stepSettle})
			cancel()
		}
	}
}
