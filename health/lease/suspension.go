package lease

import "time"

// followRestore suspends all deadlines while a restore is recent. When that ends, every running
// lease gets a full TTL.
func (l *Lessor) followRestore(now time.Duration) {
	recent := l.recentlyRestored()
	if l.suspended && !recent {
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
	l.suspended = recent
}
