package lease

import (
	"testing"
	"time"

	"github.com/musterhq/muster/internal/registry/operation"
)

func TestOneGracePeriodPerHeartbeat(t *testing.T) {
	f := newFixture(t)
	f.renew(outcomeRenewed)
	f.sleep(time.Second)
	f.lessor.nodeUnreachable("n3") // has not forwarded the heartbeat
	f.lessor.nodeUnreachable("n2")
	f.sleep(2500 * time.Millisecond)
	f.lessor.nodeUnreachable("n2")
	f.wantExpiry(f.wantDue(500*time.Millisecond), operation.SinceNodeLost)
}

func TestNewTermForgetsUnreachableNodes(t *testing.T) {
	f := newFixture(t)
	f.sleep(2 * time.Second)
	f.lessor.nodeUnreachable("n2")
	f.lessor.demote()
	f.lessor.promote(3)
	lease := operation.LeaseName{Service: "web", ID: "web-1", Index: f.index}
	f.lessor.takeOver(3, []leaseAge{{Lease: lease, Age: 2500 * time.Millisecond, Via: "n2"}})
	f.wantDue(500 * time.Millisecond)
}

func TestGracePeriodIfForwardingNodeIsUnreachable(t *testing.T) {
	testWithCluster(t, func(t *testing.T, c *testCluster) {
		const ttl = 2 * time.Second
		c.register("a", ttl, 0)
		c.register("b", ttl, 0)
		c.renew("n2", "a")
		c.renew("n3", "b")
		time.Sleep(time.Second)
		c.nodes["n2"].disconnect()
		time.Sleep(1200 * time.Millisecond)
		c.wantExpired("a", false)
		c.wantExpired("b", true)
		time.Sleep(ttl)
		c.wantExpired("a", true)
		c.nodes["n2"].reconnect()
	})
}
