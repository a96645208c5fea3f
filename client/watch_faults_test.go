package client

import (
	"fmt"
	"net/http"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/registry"
)

// watchInBackground watches a service until the test ends. It returns a check of the last snapshot.
func watchInBackground(t *testing.T, c *Client, service string) (wantIDs func(...string)) {
	var last atomic.Pointer[registry.Snapshot]
	go func() {
		for s, err := range c.Watch(t.Context(), service) {
			if err == nil {
				last.Store(&s)
			}
		}
	}()
	return func(want ...string) {
		t.Helper()
		synctest.Wait()
		if s := last.Load(); s == nil {
			t.Errorf("the watch of %s has no snapshot, want %v", service, want)
		} else if got := idsOf(s.Instances); !slices.Equal(got, want) {
			t.Errorf("the watch of %s has %v, want %v", service, got, want)
		}
	}
}

// The node never sees a request without the service, but must send it again. See grpc/grpc-go#8125.
func TestServiceRejoinsBeforeTheStreamIsReopened(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("a", "1", registry.Healthy)
		c := newClient(t, nil, startNode(t, cluster))
		if _, err := c.Discover(limited(t), "a"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		c.cache.update(func() { c.cache.services["a"].lastUsed = time.Now().Add(-2 * defaultLinger) })
		c.cache.dropUnused()
		if c.cache.get("a") != nil {
			t.Fatal("the service has not left the stream")
		}
		cluster.put("a", "2", registry.Healthy) // The cache ignores this change on the old stream.
		time.Sleep(reopenDelay / 2)

		wantIDs := watchInBackground(t, c, "a")
		time.Sleep(joinTimeout / 2)
		wantIDs("1", "2")
		cluster.remove("a", "1")
		time.Sleep(time.Second)
		wantIDs("2")
	})
}

// See etcd-io/etcd#7290.
func TestAllWatchesOfAServiceContinueAfterOutages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		n := startNode(t, cluster)
		c := newClient(t, nil, n)
		var watches []func(...string)
		for range 10 {
			watches = append(watches, watchInBackground(t, c, "a"))
		}
		awaitCovered(t, c, "a")
		var ids []string
		for k := range 3 {
			n.intercept(down)
			time.Sleep(5 * time.Second)
			watches = append(watches, watchInBackground(t, c, "a"))
			ids = append(ids, fmt.Sprint(k))
			cluster.put("a", ids[k], registry.Healthy)
			n.intercept(nil)
			time.Sleep(30 * time.Second)
			for _, wantIDs := range watches {
				wantIDs(ids...)
			}
		}
	})
}

// See alibaba/nacos#4115.
func TestBlockedConsumerDoesNotDelayOtherWatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		c := newClient(t, nil, startNode(t, cluster))
		go func() {
			for range c.Watch(t.Context(), "a") {
				<-t.Context().Done()
			}
		}()
		awaitCovered(t, c, "a")
		wantInA, wantInB := watchInBackground(t, c, "a"), watchInBackground(t, c, "b")
		var ids []string
		for k := range 10 {
			ids = append(ids, fmt.Sprint(k))
			cluster.put("a", ids[k], registry.Healthy)
			cluster.put("b", ids[k], registry.Healthy)
			time.Sleep(time.Second)
			wantInA(ids...)
			wantInB(ids...)
		}
	})
}

// TestMain does not notice goroutines that pile up until Close. See micro/go-micro#631.
func TestInterruptedStreamsLeaveNoGoroutines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, newCluster(t, "C1"))
		c := newClient(t, nil, n)
		watchInBackground(t, c, "missing")
		goroutinesAfter := func(outages int) int {
			for range outages {
				n.intercept(refuse)
				time.Sleep(time.Second)
				n.intercept(nil)
				time.Sleep(10 * time.Second)
			}
			synctest.Sleep(2 * time.Minute)
			return runtime.NumGoroutine()
		}
		before := goroutinesAfter(1)
		if after := goroutinesAfter(50); after > before+15 { // Idle connections have some.
			t.Errorf("%d goroutines after 50 outages, want about %d", after, before)
		}
	})
}

// See etcd-io/etcd#6823.
func TestCloseReturnsAfterTheNodeOfTheStreamHasFailed(t *testing.T) {
	for name, failure := range map[string]func(http.ResponseWriter, *http.Request) bool{
		"down": down, "unresponsive": unresponsive,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := startNode(t, newCluster(t, "C1"))
				c := newClient(t, nil, n)
				watchInBackground(t, c, "a")
				awaitCovered(t, c, "a")
				n.intercept(failure)
				synctest.Wait()
				began := time.Now()
				if err := c.Close(); err != nil || time.Since(began) > endWatchTimeout {
					t.Errorf("got %v after %s, want success within %s", err, time.Since(began), endWatchTimeout)
				}
			})
		})
	}
}
