package fsm

import (
	"context"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// settleAfter is twice the time that clients wait before they accept a cluster that has replaced theirs.
	settleAfter         = time.Minute
	settleCheckInterval = time.Second
)

// RecentlyRestored reports whether clients may still be on their way back after a restore. No lease must expire then.
func (m *Machine) RecentlyRestored() bool { return m.current.Load().Restore().LastResult().Recent }

// SettleRestores ends [Machine.RecentlyRestored] a minute after each restore, until ctx ends. The end goes through the
// log, so a node that starts can tell an old restore from a recent one without a wall clock.
//
// Every node runs it, so an election does not restart the minute.
// The function proposes only while its node is the leader.
func (m *Machine) SettleRestores(ctx context.Context, proposeAsLeader Propose) {
	var index uint64
	var since time.Time // when the restore at index was seen first
	for concurrent.Sleep(ctx, settleCheckInterval) {
		last := m.current.Load().Restore().LastResult()
		if last.Index != index {
			index, since = last.Index, time.Now()
		}
		if last.Recent && time.Since(since) >= settleAfter {
			try, cancel := context.WithTimeout(ctx, stepTimeout)
			_, _ = proposeAsLeader(try, restoreStep{id: last.ID, kind: stepSettle}) // The next check tries again.
			cancel()
		}
	}
}
