package lease

import (
	"fmt"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testutil"
)

func TestTransfer(t *testing.T) {
	f := newFixture(t)
	f.renew(outcomeRenewed)
	f.sleep(2 * time.Second)
	next := f.newLessor()
	next.promote(2)
	ages := f.lessor.transfer(2)
	if len(ages) != 1 {
		t.Fatalf("the ages are %v, want one", ages)
	}
	f.lessor.promote(1) // This term has ended.
	if term := f.lessor.renew("n2", []Heartbeat{{Service: "web", ID: "web-1"}}); term != 0 {
		t.Error("the previous leader still renews leases")
	}
	if f.lessor.transfer(3) != nil {
		t.Error("a leader transfers lease ages to another term than the next")
	}
	next.takeOver(2, ages)
	f.lessor = next
	f.wantDue(time.Second)
}

func TestLateTransferDoesNotShortenLeases(t *testing.T) {
	f := newFixture(t)
	f.renew(outcomeRenewed)
	next := f.newLessor()
	f.sleep(time.Second)
	next.promote(2)
	for range 30 {
		f.sleep(Tick)
		next.due(8)
	}
	next.takeOver(2, f.lessor.transfer(2))
	f.lessor = next
	f.wantDue(time.Second / 2)
}

func TestTakeOverDoesNotExtendLeases(t *testing.T) {
	f := newFixture(t)
	f.renew(outcomeRenewed)
	ages := f.lessor.transfer(2)
	f.lessor = f.newLessor()
	f.lessor.promote(2)
	f.sleep(time.Second)
	f.lessor.takeOver(2, ages)
	f.wantDue(2 * time.Second)
}

func TestTransferIncludesForwardingNode(t *testing.T) {
	f := newFixture(t)
	f.renew(outcomeRenewed)
	f.sleep(2 * time.Second)
	ages := f.lessor.transfer(2)
	f.lessor = f.newLessor()
	f.lessor.promote(2)
	f.lessor.takeOver(2, ages)
	f.sleep(time.Second / 2)
	f.lessor.nodeUnreachable("n2")
	f.wantDue(3 * time.Second)
}

func TestTakeOverIgnoresReplacedLease(t *testing.T) {
	f := newFixture(t)
	f.sleep(2 * time.Second)
	ages := f.lessor.transfer(2)
	f.lessor = f.newLessor()
	f.register(3 * time.Second) // The previous leader has not applied this.
	f.lessor.promote(2)
	f.lessor.takeOver(2, ages)
	f.wantDue(3 * time.Second)
}

func TestNewLeaderTakesOverAges(t *testing.T) {
	testWithCluster(t, func(t *testing.T, c *testCluster) {
		const ttl = 4 * time.Second
		old := testutil.ShortOr(100, agesPerCall+1) // Only the full run needs a second call.
		for n := range old {
			c.register(fmt.Sprint("old", n), ttl, 0)
		}
		time.Sleep(3 * time.Second)
		c.register("new", ttl, 0)
		c.elect("n2")
		time.Sleep(1200 * time.Millisecond)
		for n := range old {
			c.wantExpired(fmt.Sprint("old", n), true)
		}
		c.wantExpired("new", false)
	})
}

func TestFullTTLIfPreviousLeaderIsUnreachable(t *testing.T) {
	testWithCluster(t, func(t *testing.T, c *testCluster) {
		const ttl = 4 * time.Second
		c.register("a", ttl, 0)
		time.Sleep(3 * time.Second)
		c.nodes["n1"].disconnect()
		c.elect("n2")
		time.Sleep(ttl - 4*Tick)
		c.wantExpired("a", false)
		time.Sleep(6 * Tick)
		c.wantExpired("a", true)
		c.nodes["n1"].reconnect()
	})
}
