package lease

import (
	"time"

	"github.com/musterhq/muster/internal/registry/operation"
)

const (
	// checksPerLock limits how many leases [Lessor.due] checks before it lets heartbeats and the
	// Raft log use the lock.
	checksPerLock = 2048

	// recheckInterval is how soon a lease is checked again after an operation on it was proposed.
	// By then, a new term may have made the operation void.
	recheckInterval = time.Second
)

// due returns up to limit operations to propose in the returned term. Each expires a lease, or
// deregisters an instance whose lease expired long ago or whose address was reused. Fewer than
// limit operations mean that nothing else is due.
//
// Call it every [Tick], and report the result of each operation to [Lessor.proposalDone].
func (l *Lessor) due(limit int) (term uint64, ops []operation.Operation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.leading {
		return 0, nil
	}

	term = l.term
	now := l.now()
	l.updateSuspension(now)
	if l.suspended {
		return term, nil
	}

	ops = l.replacedInstances(limit)
	// An instance has a lease for each ttl check, but a write that changes it twice is refused whole.
	targets := map[key]bool{}
	for _, op := range ops {
		service, id := op.Target()
		targets[keyOf(service, id, "")] = true
	}
	for checks := 1; len(ops) < limit; checks++ {
		lease := l.wheel.fire(now)
		if lease == nil {
			break
		}
		next := l.deadline(lease)
		switch {
		case lease.proposed && lease.term == l.term:
			next = now + recheckInterval
		case next > now:
			// A heartbeat or a new term has moved the deadline.
		case l.useGracePeriod(lease):
			next = l.deadline(lease)
		case targets[lease.instance.key.ofInstance()]:
			next = now + Tick
		default:
			targets[lease.instance.key.ofInstance()] = true
			ops = append(ops, l.propose(lease))
			next = now + recheckInterval
		}
		l.wheel.schedule(lease, next)

		if checks%checksPerLock == 0 {
			l.mu.Unlock()
			l.mu.Lock()
			if !l.leading || l.term != term {
				break
			}
			now = l.now()
		}
	}
	return term, ops
}

// propose marks a lease as pending and returns the operation that expires it or deregisters its
// instance.
func (l *Lessor) propose(lease *record) operation.Operation {
	cause := l.cause(lease)
	l.setProposed(lease)
	if lease.instance.expired {
		return operation.DeregisterExpired{LeaseName: lease.name(), Cause: cause}
	}
	return operation.ExpireLease{LeaseName: lease.name(), Cause: cause}
}

// setProposed marks a lease as pending, without changing its deadline.
func (l *Lessor) setProposed(lease *record) {
	if lease.term != l.term {
		lease.restart(l.term, l.periodStart(lease), "")
	}
	lease.proposed = true
}

// cause says which period of a lease has run out.
func (l *Lessor) cause(lease *record) operation.Cause {
	cause := operation.Cause{SeenBy: l.seenBy, Period: lease.instance.ttl}
	switch {
	case lease.instance.expired:
		cause.Period = lease.instance.deregisterAfter
	case lease.term != l.term:
		cause.Since = operation.SinceElection
	case lease.graceUsed:
		cause.Since = operation.SinceNodeLost
	}
	return cause
}

// proposalDone reports the result of operations that [Lessor.due] or [Heartbeat.revival] returned
// in a term.
//
// If rejected is true, the operations were not applied and never will be, so their leases can be
// renewed again. Otherwise the operations were applied, or their outcome is unknown. After an
// unknown outcome, a lease stays pending and becomes due again, until an operation on it is applied
// (rule 1).
func (l *Lessor) proposalDone(term uint64, ops []operation.Operation, rejected bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if term != l.term {
		return
	}
	for _, op := range ops {
		name := op.(interface{ Lease() operation.LeaseName }).Lease()
		lease := l.leases[keyOf(name.Service, name.ID, name.Check)]
		if lease == nil || lease.name() != name {
			continue // The operation was applied, or the instance has registered again.
		}
		// An expiry applies only to a running lease. A revival and a deregistration apply only to
		// an expired lease.
		_, expiry := op.(operation.ExpireLease)
		needsExpiredLease := !expiry
		obsolete := lease.instance.expired != needsExpiredLease
		if obsolete || !lease.proposed {
			continue
		}

		lease.proposed = false
		// A revival does no harm if it is committed later, so it does not keep the lease pending.
		if _, revival := op.(operation.ReviveLease); !rejected && !revival {
			lease.uncertain = true
		}
		l.wheel.schedule(lease, l.deadline(lease))
	}
}
