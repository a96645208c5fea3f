package lease

import (
	"fmt"
	"time"

	"github.com/musterhq/muster/registry/operation"
)

const (
	// checksPerLock limits how many leases [Lessor.due] checks before it lets heartbeats and the Raft log use the lock.
	checksPerLock = 2048

	// recheckInterval is how soon a lease is checked again after an operation on it was proposed. By then, a new term
	// may have made the operation void.
	recheckInterval = time.Second
)

// due returns up to limit operations to propose in the returned term. Each expires a lease, or deregisters an instance
// whose lease expired long ago. Fewer than limit operations mean that nothing else is due.
//
// Call it every [Tick], and report the result of each operation to [Lessor.proposalDone].
func (l *Lessor) due(limit int) (term uint64, ops []operation.Operation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.leading {
		return 0, nil
	}
	term, now := l.term, l.now()
	if l.followRestore(now); l.suspended {
		return term, nil
	}
	if l.reconnecting() {
		l.firstTTLStart = now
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
		default:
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

// propose marks a lease as pending and returns the operation that expires it or deregisters its instance.
func (l *Lessor) propose(lease *record) operation.Operation {
	cause := operation.Cause{Evidence: l.evidence(lease), SeenBy: l.seenBy}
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

// evidence explains to users why the deadline of a lease has passed.
func (l *Lessor) evidence(lease *record) string {
	i := &lease.instance
	switch {
	case i.expired && lease.name().Check != "":
		return fmt.Sprintf("the check has been unhealthy for more than %s", i.deregisterAfter)
	case i.expired:
		return fmt.Sprintf("lease expired more than %s ago", i.deregisterAfter)
	case lease.term != l.term:
		return fmt.Sprintf("no heartbeat for %s since this node became the leader", i.ttl)
	case lease.graceUsed:
		return fmt.Sprintf("no heartbeat for %s since the node that forwarded the last one became unreachable", i.ttl)
	default:
		return fmt.Sprintf("no heartbeat for %s", i.ttl)
	}
}

// proposalDone reports the result of operations that [Lessor.due] or [Heartbeat.revival] returned in a term. Rejected
// means that they were not applied and never will be, so their leases can be renewed again. Otherwise they were applied
// or their outcome is unknown. If it is unknown, the leases stay pending and become due again, until an operation on
// them is applied (rule 1).
func (l *Lessor) proposalDone(term uint64, ops []operation.Operation, rejected bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if term != l.term {
		return
	}
	for _, op := range ops {
		name := op.(interface{ Lease() operation.LeaseName }).Lease()
		lease := l.leases[keyOf(name.Service, name.ID, name.Check)]
		_, expiry := op.(operation.ExpireLease)
		if lease == nil || !lease.proposed || lease.name() != name || expiry == lease.instance.expired {
			continue // The operation was applied, or the instance has registered again.
		}
		lease.proposed = false
		_, revival := op.(operation.ReviveLease)
		lease.uncertain = lease.uncertain || (!rejected && !revival) // A revival does no harm if it is committed later.
		l.wheel.schedule(lease, l.deadline(lease))
	}
}
