package lease

import (
	"context"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/registry/operation"
)

// expire commits operations that [Lessor.due] has returned, if a majority can call this leader.
// Otherwise the missing heartbeats say nothing about the instances. Then it drops the operations,
// and suspends all deadlines until a majority can call again, or ctx ends.
func (m *Manager) expire(ctx context.Context, term uint64, ops []operation.Operation) {
	if m.cluster.MajorityCanCall(ctx) {
		m.commit(ctx, term, ops)
		return
	}

	first := m.lessor.unreachableLeader.CompareAndSwap(false, true)
	m.lessor.proposalDone(term, ops, true)
	if !first {
		return // Another call waits for the majority already.
	}
	defer m.lessor.unreachableLeader.Store(false)
	if m.cluster.ReadyTerm() == term && ctx.Err() == nil {
		m.logger.Warn("leader is not reachable from a quorum of voters; suspending lease expiry")
	}
	for concurrent.Sleep(ctx, pingInterval) {
		if m.cluster.MajorityCanCall(ctx) {
			m.logger.Info("a quorum of voters can reach the leader again; resetting all leases to their full TTL")
			return
		}
	}
}

// updateSuspension suspends all deadlines while a restore is recent, or no majority can call this
// leader. When that ends, every running lease gets a full TTL.
func (l *Lessor) updateSuspension(now time.Duration) {
	suspended := l.recentlyRestored() || l.unreachableLeader.Load()
	if l.suspended && !suspended {
		for _, lease := range l.leases {
			switch {
			case lease.instance.expired:
				// An expired lease gets no new TTL.
			case lease.term == l.term:
				lease.start = now // Keep the forwarding node, for rule 4.
			default:
				lease.restart(l.term, now, "")
			}
		}
	}
	l.suspended = suspended
}
