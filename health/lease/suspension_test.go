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

func TestNothingExpiresWhileTheLeaderCannotBeCalled(t *testing.T) {
	testWithCluster(t, func(_ *testing.T, c *testCluster) {
		const ttl = 2 * time.Second
		c.register("a", ttl, 0)
		c.nodes["n1"].firewalled.Store(true)
		time.Sleep(time.Minute)
		c.nodes["n1"].firewalled.Store(false)
		time.Sleep(ttl - Tick)
		c.wantExpired("a", false)
		time.Sleep(pingInterval + 4*Tick)
		c.wantExpired("a", true)
	})
}

func TestLeasesGetAFullTTLAfterAResignation(t *testing.T) {
	testWithCluster(t, func(_ *testing.T, c *testCluster) {
		c.register("a", 10*time.Second, 0)
		time.Sleep(9 * time.Second)
		c.nodes["n1"].resignedTerm.Store(1)
		c.elect("n2")
		time.Sleep(9 * time.Second)
		c.wantExpired("a", false)
	})
}
