package lease

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/store/codec"
)

func TestHeartbeatsShareRequests(t *testing.T) {
	testWithCluster(t, func(t *testing.T, c *testCluster) {
		var sending sync.WaitGroup
		for n := range 100 {
			id := fmt.Sprintf("web-%d", n)
			c.register(id, time.Minute, 0)
			sending.Go(func() {
				time.Sleep(time.Duration(n) * batchDelay / 101)
				c.renew("n2", id)
			})
		}
		start := time.Now()
		sending.Wait()
		if took := time.Since(start); took > 2*batchDelay {
			t.Errorf("the last heartbeat was acknowledged after %s; want at most %s", took, 2*batchDelay)
		}
		if n := c.nodes["n2"].forwarder.Requests(); n != 1 {
			t.Errorf("%d requests, want 1", n)
		}
	})
}

func TestFullBatchIsSentAtOnce(t *testing.T) {
	testWithCluster(t, func(t *testing.T, c *testCluster) {
		heartbeats := make([]api.Heartbeat, 2*batchSize)
		for n := range heartbeats {
			heartbeats[n] = api.Heartbeat{Service: "web", ID: fmt.Sprint(n)}
		}
		start := time.Now()
		r, err := c.nodes["n2"].forwarder.Send(t.Context(), heartbeats)
		if err != nil || len(r.Missing) != len(heartbeats) {
			t.Fatalf("%d instances are missing: %v; want %d", len(r.Missing), err, len(heartbeats))
		}
		if n, took := c.nodes["n2"].forwarder.Requests(), time.Since(start); n != 2 || took != 0 {
			t.Errorf("%d requests in %s, want 2 immediately", n, took)
		}
	})
}

func TestEachClientGetsItsResults(t *testing.T) {
	testWithCluster(t, func(t *testing.T, c *testCluster) {
		c.register("with-lease", time.Minute, 0)
		c.register("without-lease", 0, 0)
		c.register("changed", time.Minute, 0)
		var sending sync.WaitGroup
		for node := range c.nodes {
			sending.Go(func() {
				r, err := c.nodes[node].forwarder.Send(t.Context(), []api.Heartbeat{
					{Service: "web", ID: "with-lease", Digest: codec.Digest(c.instance("with-lease"))},
					{Service: "web", ID: "missing"},
					{Service: "web", ID: "without-lease", Digest: "another"},
					{Service: "web", ID: "changed", Digest: codec.Digest(c.instance("with-lease"))},
				})
				want := api.HeartbeatResponse{
					Renewed: 3,
					Missing: []api.InstanceName{{Service: "web", ID: "missing"}},
					Mismatched: []api.InstanceName{
						{Service: "web", ID: "without-lease"}, {Service: "web", ID: "changed"},
					},
				}
				if diff := cmp.Diff(want, r); diff != "" || err != nil {
					t.Errorf("%s: %v %s; want no error and no difference", node, err, diff)
				}
			})
		}
		sending.Wait()
	})
}

func TestHeartbeatWaitsForElection(t *testing.T) {
	testWithCluster(t, func(t *testing.T, c *testCluster) {
		c.register("a", 10*time.Second, 0)
		c.elect("")
		time.AfterFunc(1500*time.Millisecond, func() { c.setLeader("n3") })
		c.renew("n2", "a")
	})
}

func TestHeartbeatFailsWithoutLeader(t *testing.T) {
	testWithCluster(t, func(t *testing.T, c *testCluster) {
		c.elect("")
		start := time.Now()
		_, err := c.nodes["n2"].forwarder.Send(t.Context(), heartbeatsFor("a"))
		if took := time.Since(start); !errors.Is(err, fault.ErrNoLeader) || took < requestTimeout ||
			took > forwardTimeout {
			t.Errorf("after %s: %v; want ErrNoLeader after %s to %s", took, err, requestTimeout, forwardTimeout)
		}
	})
}

func TestSendReturnsWhenTheClientGivesUp(t *testing.T) {
	testWithCluster(t, func(t *testing.T, c *testCluster) {
		c.elect("")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := c.nodes["n2"].forwarder.Send(ctx, heartbeatsFor("a")); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the error is %v; want DeadlineExceeded", err)
		}
	})
}

func TestStoppedForwarderRejectsHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := NewForwarder(&testNode{testCluster: &testCluster{}}, "n1")
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { f.Run(ctx) })
		time.AfterFunc(time.Second, cancel)
		if _, err := f.Send(t.Context(), heartbeatsFor("a")); !errors.Is(err, fault.ErrNoLeader) {
			t.Errorf("the error of a waiting heartbeat is %v; want ErrNoLeader", err)
		}
		running.Wait()
		if _, err := f.Send(t.Context(), heartbeatsFor("a")); !errors.Is(err, fault.ErrNoLeader) {
			t.Errorf("the error of a later heartbeat is %v; want ErrNoLeader", err)
		}
	})
}
