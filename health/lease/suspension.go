package lease

import (
	"context"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry/operation"
)

// expire commits operations that [Lessor.due] has returned, if a majority can call this leader.
// Otherwise the missing heartbeats say nothing about the instances. Then it drops the operations, and
// suspends all deadlines until a majority can call again, or ctx ends.
func (m *Manager) expire(ctx context.Context, term uint64, ops []operation.Operation) {
	if m.cluster.MajorityCanCall(ctx) {
		m.commit(ctx, term, ops)
		return
	}

	resume := m.lessor.suspend()
	defer resume()
	m.lessor.proposalDone(term, ops, true)
	for concurrent.Sleep(ctx, pingInterval) {
		if m.cluster.MajorityCanCall(ctx) {
			return
		}
	}
}

// suspend suspends all deadlines from the next tick on, until resume is called. Calls may overlap.
func (l *Lessor) suspend() (resume func()) {
	l.suspensions.Add(1)
	return func() { l.suspensions.Add(-1) }
}

// updateSuspension suspends all deadlines while a restore is recent, or [Lessor.suspend] is in
// effect. When that ends, every running lease gets a full TTL.
func (l *Lessor) updateSuspension(now time.Duration) {
	suspended := l.recentlyRestored() || l.suspensions.Load() > 0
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
