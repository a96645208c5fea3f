package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

// When a service joins, the stream is opened again at its last position.
func TestOneStreamForAllServices(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		n := startNode(t, cluster)
		for k := range 30 {
			cluster.put(fmt.Sprintf("s%d", k), "i", registry.Healthy)
		}
		c := newClient(t, nil, n)
		first := func(service string) {
			t.Helper()
			for s, err := range watchUntilBreak(t, c, service) {
				if err != nil || len(s.Instances) != 1 {
					t.Fatalf("got %+v, %v, want one instance", s, err)
				}
				return
			}
		}
		first("s0")
		done := make(chan struct{})
		for k := 1; k < 30; k++ {
			go func() {
				defer func() { done <- struct{}{} }()
				for range c.Watch(t.Context(), fmt.Sprintf("s%d", k)) {
					return
				}
			}()
		}
		for range 29 {
			<-done
		}
		awaitCovered(t, c, "s29")
		if opened := streams(n); len(opened) > 8 || !strings.Contains(opened[len(opened)-1], "index=") {
			t.Errorf("the stream was opened %d times: %v, want at most 8, the last from an index", len(opened), opened)
		}
		if asked := discovers(n); asked > 0 {
			t.Errorf("services were fetched %d times, want only the stream", asked)
		}
	})
}

func TestUnusedServiceLeavesTheStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("a", "i", registry.Healthy)
		cluster.put("b", "i", registry.Healthy)
		n := startNode(t, cluster)
		c := newClient(t, func(c *Config) { c.Linger = 100 * time.Millisecond }, n)
		for range watchUntilBreak(t, c, "a") {
			for range watchUntilBreak(t, c, "b") {
				break
			}
			testutil.Eventually(t, 10*time.Second, func() error {
				if all := streams(n); strings.Contains(all[len(all)-1], "=b&") {
					return errors.New("b is still subscribed")
				}
				return nil
			})
			break
		}
	})
}

// Each service opens the stream again. That must neither be slow, nor send the other services again, nor use up the
// client's quota for watches.
func TestServicesJoinOneByOne(t *testing.T) {
	testutil.SkipSlowWithRace(t)
	synctest.Test(t, func(t *testing.T) {
		c := newClient(t, nil, startNode(t, newCluster(t, "C1")))
		var first *serviceData
		for n := range maxServices {
			began := time.Now()
			_, err := c.Discover(t.Context(), fmt.Sprint("s", n))
			if !errors.Is(err, registry.ErrServiceNotFound) || time.Since(began) > 20*time.Millisecond {
				t.Fatalf("service %d: got %v after %s, want a result within 20 ms", n, err, time.Since(began))
			}
			first = cmp.Or(first, c.cache.get("s0"))
			if err := c.CacheError("s0"); err != nil || c.cache.get("s0") != first {
				t.Fatalf("service %d has disturbed the first one: %v", n, err)
			}
		}
	})
}

func TestServicesThatKeepJoiningLetASlowNodeRespond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, newCluster(t, "C1"))
		n.intercept(delayed(500 * time.Millisecond))
		c := newClient(t, nil, n)
		var calls sync.WaitGroup
		for k := range 50 {
			calls.Go(func() {
				if _, err := c.Discover(t.Context(), fmt.Sprint("s", k)); !errors.Is(err, registry.ErrServiceNotFound) {
					t.Errorf("service %d: %v", k, err)
				}
			})
			time.Sleep(100 * time.Millisecond)
		}
		calls.Wait()
	})
}

// A load balancer may refuse the long URL of a watch.
func TestDiscoverAsksDirectlyIfNoNodeServesTheStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("a", "i", registry.Healthy)
		n := startNode(t, cluster)
		n.intercept(func(w http.ResponseWriter, r *http.Request) bool {
			return r.URL.Path == "/v1/watch" && down(w, r)
		})
		c := newClient(t, nil, n)
		for range 10 {
			began := time.Now()
			if found, err := c.Discover(t.Context(), "a"); len(found) != 1 || time.Since(began) > reopenDelay {
				t.Errorf("got %v, %v after %s, want one instance at once", found, err, time.Since(began))
			}
		}
		if _, cached := c.Age("a"); cached {
			t.Error("a direct read has written the cache")
		}
	})
}

func TestFallbackIsNotCalledCurrent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("a", "i", registry.Healthy)
		c := newClient(t, nil, startNode(t, cluster))
		_, _ = c.Discover(t.Context(), "a")
		time.Sleep(2 * defaultLinger)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if found, err := c.Discover(ctx, "a"); len(found) != 1 || c.CacheError("a") == nil {
			t.Errorf("got %v, %v, want the old instance, and an error of the cache", found, err)
		}
	})
}
