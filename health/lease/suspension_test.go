package lease

import (
	"testing"
	"time"
)

// The first leader loses its term before it sees that the restore has settled.
func TestLeaderChangeAtTheEndOfARestore(t *testing.T) {
	f := newFixture(t)
	first, recent := f.lessor, true
	first.recentlyRestored = func() bool { return recent }
	f.sleep(time.Minute)
	recent = false
	transfer := func(to *Lessor, term uint64) {
		to.promote(term)
		to.takeOver(term, f.lessor.transfer(term))
		f.lessor = to
	}
	transfer(f.newLessor(), 2)
	f.sleep(2 * time.Second) // The minute does not count as the age of the lease.
	transfer(first, 3)
	f.wantDue(time.Second) // The lease does not get a full TTL twice.
}
