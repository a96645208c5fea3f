package lease

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/registry"
)

func TestHeartbeatsThroughAnyNodeRenewWithoutTheLog(t *testing.T) {
	testWithCluster(t, func(t *testing.T, c *testCluster) {
		const ttl = 2 * time.Second
		c.register("a", ttl, 0)
		before := c.currentState().Index()
		for n := range 20 {
			time.Sleep(ttl / 3)
			c.renew([]string{"n1", "n2", "n3"}[n%3], "a")
		}
		if after := c.currentState().Index(); after != before {
			t.Errorf("heartbeats changed the index from %d to %d", before, after)
		}
		time.Sleep(ttl - batchDelay)
		c.wantExpired("a", false)
		time.Sleep(batchDelay + 2*Tick)
		c.wantExpired("a", true)
		if n := c.nodes["n1"].manager.Stats().Expired; n != 1 {
			t.Errorf("%d leases expired, want 1", n)
		}
	})
}

func TestHeartbeatRevivesExpiredLease(t *testing.T) {
	testWithCluster(t, func(t *testing.T, c *testCluster) {
		c.register("a", time.Second, 0)
		time.Sleep(2 * time.Second)
		start := time.Now()
		c.renew("n2", "a", "a") // Two clients may send heartbeats for the same instance.
		if i := c.instance("a"); i.Expired || i.Status != registry.Healthy {
			t.Errorf("the heartbeat was acknowledged, but the instance is %s", i.Status)
		}
		if took := time.Since(start); took > 200*time.Millisecond {
			t.Errorf("it took %s; want at most 200ms", took)
		}
		if n := c.nodes["n1"].manager.Stats().Revived; n != 1 {
			t.Errorf("%d leases were revived, want 1", n)
		}
	})
}

func TestNoAcknowledgementWhileExpiryIsPending(t *testing.T) {
	testWithCluster(t, func(t *testing.T, c *testCluster) {
		c.register("a", time.Second, 0)
		c.register("b", time.Minute, 0)
		c.blockLog()
		time.Sleep(1200 * time.Millisecond)
		var waiting sync.WaitGroup
		acknowledged := false
		waiting.Go(func() {
			r, err := c.nodes["n2"].forwarder.Send(t.Context(), heartbeatsFor("a"))
			acknowledged = err == nil && r.Renewed == 1
		})
		start := time.Now()
		c.renew("n2", "b")
		if took := time.Since(start); took > 2*batchDelay {
			t.Errorf("the heartbeat of another instance took %s; want at most %s", took, 2*batchDelay)
		}
		time.Sleep(time.Second)
		if acknowledged {
			t.Fatal("a heartbeat was acknowledged although the lease may have expired")
		}
		c.unblockLog()
		waiting.Wait()
		if !acknowledged {
			t.Error("the heartbeat was not acknowledged after the expiry was committed")
		}
		c.wantExpired("a", false)
	})
}

func TestNoAcknowledgementWithoutConfirmedLeader(t *testing.T) {
	testWithCluster(t, func(t *testing.T, c *testCluster) {
		c.register("a", time.Minute, 0)
		c.nodes["n1"].confirmErr = fault.ErrNoLeader
		if _, err := c.nodes["n2"].forwarder.Send(t.Context(), heartbeatsFor("a")); !errors.Is(err, fault.ErrNoLeader) {
			t.Errorf("the error is %v; want ErrNoLeader", err)
		}
	})
}

// The next leader is elected after the previous one has renewed the lease, and before a quorum has confirmed it.
func TestHeartbeatIsSentToTheNextLeader(t *testing.T) {
	testWithCluster(t, func(t *testing.T, c *testCluster) {
		c.register("a", 2*time.Second, 0)
		var once sync.Once
		c.nodes["n1"].whileConfirm = func() { once.Do(func() { c.elect("n3") }) }
		time.Sleep(1900 * time.Millisecond)
		c.renew("n2", "a")
		if _, pinged := c.nodes["n3"].manager.forwarders["n2"]; !pinged {
			t.Error("the next leader did not get the heartbeat")
		}
		time.Sleep(1900 * time.Millisecond)
		c.wantExpired("a", false)
	})
}
