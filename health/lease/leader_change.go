package lease

import (
	"context"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/registry/operation"
)

const (
	// transferTimeout limits how long the previous leader may take to transfer the ages of its
	// leases. Leases whose ages have not arrived by then run for a full TTL.
	transferTimeout = 5 * time.Second

	// agesPerLock is the number of ages that are passed to the lessor in one batch.
	// Heartbeats wait meanwhile.
	agesPerLock = 1024

	// agesPerCall is the largest number of ages in one response to [callTransfer].
	agesPerCall = 16 * agesPerLock
)

// promote starts to renew and expire leases as the leader of a term. Every lease gets a full TTL
// from now (rule 2). The state must already include everything that earlier terms committed.
//
// It ignores a term that is over or whose lease ages were transferred. But it resumes the current
// term after [Lessor.demote]: Raft may report the loss of an earlier term only after this node has
// won the next one.
func (l *Lessor) promote(term uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if term < l.term {
		return
	}
	resumable := !l.leading && !l.transferred
	if term == l.term && !resumable {
		return
	}

	if term > l.term {
		clear(l.unreachable)
		// Another leader may have seen the restore settle long ago.
		// The leases must not get a full TTL for that again.
		l.suspended = false
	}
	l.leading = true
	l.transferred = false
	l.term = term
	l.firstTTLStart = l.clock.advance()
	l.promotedAt = l.clock.last
}

// demote stops renewing and expiring leases, because this node is no longer the leader.
func (l *Lessor) demote() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.demoteLocked()
}

func (l *Lessor) demoteLocked() {
	if l.leading {
		l.clock.advance()
		l.leading = false
	}
}

// periodStart returns when the current period of a lease began.
func (l *Lessor) periodStart(lease *record) time.Duration {
	switch {
	case lease.term == l.term:
		return lease.start
	case !lease.instance.expired:
		return l.firstTTLStart // Rule 2, without visiting every lease in promote.
	default:
		// The wait for deregistration can take days, so it continues when the leader changes. But
		// at least one TTL must be left: there may have been no leader to receive a heartbeat.
		waited := l.promotedAt - lease.expiredAt
		maxCredit := max(0, lease.period()-time.Duration(lease.instance.ttl))
		return l.firstTTLStart - min(waited, maxCredit)
	}
}

// leaseAge tells the next leader for how long a lease has run since its last renewal.
type leaseAge struct {
	Lease operation.LeaseName
	Age   time.Duration
	Via   string // the node that forwarded the last heartbeat; empty if unknown or if its grace period was used
}

// transfer returns the ages of all running leases, for the new leader of a term. It returns nil if
// this node did not lead in the term directly before (rule 5). Only the leader of the new term may
// request a transfer.
//
// It also demotes this node, which may not have noticed the election yet. Otherwise it could renew
// leases after it has returned their ages.
func (l *Lessor) transfer(term uint64) []leaseAge {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term == 0 || term != l.term+1 { // rule 5
		return nil
	}

	l.demoteLocked()
	l.transferred = true
	if l.suspended {
		return nil // The ages mean nothing, and the next leader may not know of the suspension.
	}

	ages := make([]leaseAge, 0, len(l.leases))
	for _, lease := range l.leases {
		if lease.instance.expired {
			continue
		}
		start := l.periodStart(lease) + l.crowdDelay(lease)
		age := leaseAge{Lease: lease.name(), Age: max(l.clock.elapsed-start, 0)}
		if lease.term == l.term {
			age.Via = lease.via
		}
		ages = append(ages, age)
	}
	return ages
}

// takeOver continues leases at the ages that the previous leader returned from [Lessor.transfer],
// so that a stopped instance does not get another full TTL. It skips leases that this leader has
// already renewed, and ignores terms other than its own.
//
// The ages are taken to be current at this call, so call it soon after they arrive. They can't be
// taken as the ages at the promotion, because the previous leader may have measured them later. The
// leases would then expire early.
func (l *Lessor) takeOver(term uint64, ages []leaseAge) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.leading || term != l.term {
		return
	}
	now := l.now()
	for _, age := range ages {
		lease := l.leases[keyOf(age.Lease.Service, age.Lease.ID, age.Lease.Check)]
		if lease == nil || lease.name() != age.Lease {
			continue
		}
		if lease.term == l.term || lease.instance.expired {
			continue
		}
		lease.restart(l.term, min(now-age.Age, l.firstTTLStart), age.Via)
		l.wheel.schedule(lease, l.deadline(lease))
	}
}

// takeOver asks all voters for the ages of their leases. Only the leader of the previous term has
// any; see [Lessor.transfer].
func (m *Manager) takeOver(ctx context.Context, term uint64) {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	concurrent.ForEach(m.cluster.Voters(), func(voter string) {
		if voter == m.cluster.RaftID() {
			return
		}
		count, err := m.takeOverFrom(ctx, voter, term)
		failed := err != nil && ctx.Err() == nil
		if count > 0 || failed {
			m.logger.Debug("requested lease renewal times from voter",
				"raft_id", voter, "leases", count, "error", err)
		}
	})
}

func (m *Manager) takeOverFrom(ctx context.Context, voter string, term uint64) (count int, err error) {
	for {
		ages, err := callTransfer.Call(ctx, m.cluster, voter, transferRequest{Term: term, Offset: uint(count)})
		if err != nil {
			return count, err
		}
		for _, age := range ages {
			if age.Via != "" {
				m.addForwarder(age.Via)
			}
		}
		for some := range slices.Chunk(ages, agesPerLock) {
			m.lessor.takeOver(term, some)
		}
		count += len(ages)
		if len(ages) < agesPerCall {
			return count, nil
		}
	}
}

// transferRequest asks for up to agesPerCall ages, for the leader of a term.
type transferRequest struct {
	Term   uint64 `json:"term"`
	Offset uint   `json:"offset"`
}

type transferredAges struct {
	term uint64
	ages []leaseAge
}

// handleTransfer responds with the ages of this node's leases, if it led in the term before the
// requested term. It measures the ages at the first request, so they are a little too low in later
// responses. That only lets a lease run longer.
func (m *Manager) handleTransfer(_ context.Context, r transferRequest) ([]leaseAge, error) {
	if m.cluster.HasResigned(r.Term - 1) {
		return nil, nil // The ages may include time in which no heartbeat could reach this node.
	}
	if r.Offset == 0 {
		measured := &transferredAges{term: r.Term, ages: m.lessor.transfer(r.Term)}
		m.transfer.Store(measured)
		time.AfterFunc(transferTimeout, func() { m.transfer.CompareAndSwap(measured, nil) })
	}

	t := m.transfer.Load()
	if t == nil || t.term != r.Term {
		return nil, nil
	}
	if r.Offset > uint(len(t.ages)) {
		return nil, nil
	}
	rest := t.ages[r.Offset:]
	return rest[:min(len(rest), agesPerCall)], nil
}
