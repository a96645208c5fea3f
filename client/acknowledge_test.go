package client

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

// Otherwise drains would wait for the watch.
func TestWatchEndsOnTheNodeWithTheLastService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		n := startNode(t, cluster)
		c := newClient(t, func(c *Config) { c.Linger = 10 * time.Second }, n)
		ended := func() int {
			n.mu.Lock()
			defer n.mu.Unlock()
			return len(n.ended)
		}
		for _, service := range []string{"a", "b"} {
			cluster.put(service, "i", registry.Healthy)
			if _, err := c.Discover(limited(t), service); err != nil {
				t.Fatal(err)
			}
			awaitCovered(t, c, service)
			time.Sleep(5 * time.Second)
		}
		time.Sleep(4 * time.Second)
		if all := streams(n); ended() != 0 || len(all) != 3 || strings.Contains(all[2], "service=a") {
			t.Errorf("%d watches ended while b is subscribed: %v", ended(), all)
		}
		time.Sleep(10 * time.Second)
		if ended() != 1 || c.cache.currentSubscription().names != nil {
			t.Errorf("%d watches ended; still subscribed: %v, want 1 and none", ended(), c.cache.currentSubscription().names)
		}
	})
}

// A change is acknowledged when all consumers ask for the next one, or immediately if there are none.
func TestChangeIsAcknowledgedAfterItsConsumers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "p1", registry.Healthy)
		n := startNode(t, cluster)
		c := newClient(t, nil, n)
		confirmed := func(index uint64) func() error {
			return func() error {
				if !slices.ContainsFunc(n.acknowledged(), func(i uint64) bool { return i >= index }) {
					return fmt.Errorf("%d is not acknowledged, only %v", index, n.acknowledged())
				}
				return nil
			}
		}
		step := 0
		var removed uint64
		for _, err := range watchUntilBreak(t, c, "payments") {
			if err != nil {
				t.Fatal(err)
			}
			switch step++; step {
			case 1:
				removed = cluster.put("payments", "p2", registry.Healthy)
				cluster.put("elsewhere", "e", registry.Healthy)
			case 2:
				time.Sleep(100 * time.Millisecond) // the change must not be acknowledged yet
				if confirmed(removed)() == nil {
					t.Fatal("acknowledged before the consumer was done")
				}
				cluster.put("payments", "p3", registry.Healthy)
			case 3:
				testutil.Eventually(t, 10*time.Second, confirmed(removed))
				return
			}
		}
	})
}

// Drains wait for the acknowledgement, and no later event would trigger another one.
func TestFailedAcknowledgementIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		index := cluster.put("payments", "p1", registry.Healthy)
		n := startNode(t, cluster)
		var refused atomic.Int32
		n.intercept(func(to http.ResponseWriter, r *http.Request) bool {
			return strings.HasSuffix(r.URL.Path, "/ack") && refused.Add(1) <= 3 && refuse(to, r)
		})
		c := newClient(t, nil, n)
		go func() {
			for range c.Watch(t.Context(), "payments") {
			}
		}()
		time.Sleep(time.Second)
		if acks := n.acknowledged(); !slices.Contains(acks, index) || refused.Load() > 5 {
			t.Errorf("acknowledged after 1 s: %v, after %d refusals, want the last index after at most 5", acks, refused.Load())
		}
		_ = c.Close()
	})
}

func TestAcknowledgementsBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "p1", registry.Healthy)
		n := startNode(t, cluster)
		var refused atomic.Int32
		n.intercept(func(to http.ResponseWriter, r *http.Request) bool {
			if strings.HasSuffix(r.URL.Path, "/ack") {
				refused.Add(1)
				to.WriteHeader(http.StatusMethodNotAllowed)
				return true
			}
			return false
		})
		c := newClient(t, nil, n)
		go func() {
			for range c.Watch(t.Context(), "payments") {
			}
		}()
		time.Sleep(time.Minute)
		if tries := refused.Load(); tries < 10 || tries > 60 {
			t.Errorf("%d tries within a minute, want 10 to 60", tries)
		}
		_ = c.Close()
	})
}

// Otherwise drains would wait for the client.
func TestCloseEndsTheWatchOnTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, newCluster(t, "C1"))
		c := newClient(t, nil, n)
		go func() {
			for range c.Watch(t.Context(), "payments") {
			}
		}()
		time.Sleep(time.Second)
		if err := c.Close(); err != nil {
			t.Error(err)
		}
		n.mu.Lock()
		defer n.mu.Unlock()
		if len(n.ended) != 1 {
			t.Errorf("watches %v were ended, want 1", n.ended)
		}
	})
}
