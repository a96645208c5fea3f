package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

// awaitCovered waits until the stream has delivered a service.
func awaitCovered(t *testing.T, c *Client, service string) {
	t.Helper()
	testutil.Eventually(t, 10*time.Second, func() error {
		c.cache.mu.Lock()
		defer c.cache.mu.Unlock()
		if e := c.cache.services[service]; e == nil || e.state != streamed {
			return errors.New("not delivered yet: " + service)
		}
		return nil
	})
}

func discovers(n *testNode) int {
	count := 0
	for _, r := range n.requests() {
		if strings.Contains(r, "/v1/services/") {
			count++
		}
	}
	return count
}

func TestDiscoverUsesTheCacheAfterTheFirstCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "p2", registry.Unhealthy)
		cluster.put("payments", "p1", registry.Healthy)
		n := startNode(t, cluster)
		c := newClient(t, nil, n)
		found, err := c.Discover(limited(t), "payments")
		if err != nil || !slices.Equal(idsOf(found), []string{"p1"}) {
			t.Fatalf("got %v, %v, want [p1]", found, err)
		}
		awaitCovered(t, c, "payments")
		asked := discovers(n)
		for range 100 {
			if found, err = c.Discover(limited(t), "payments"); err != nil || len(found) != 1 {
				t.Fatalf("got %v, %v, want one instance", found, err)
			}
		}
		if discovers(n) != asked {
			t.Errorf("a node was asked %d times although the service is cached", discovers(n)-asked)
		}
		cluster.put("payments", "p3", registry.Healthy)
		testutil.Eventually(t, 10*time.Second, func() error {
			if found, _ := c.Discover(t.Context(), "payments"); len(found) != 2 {
				return errors.New("p3 is not known")
			}
			return nil
		})
	})
}

func TestDiscoverErrorsAreTheSameFromNodeAndCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("sick", "s1", registry.Unhealthy)
		c := newClient(t, nil, startNode(t, cluster))
		for service, want := range map[string]error{
			"nobody": registry.ErrServiceNotFound, "sick": registry.ErrNoHealthyInstances,
		} {
			if _, err := c.DiscoverWith(limited(t), service); !errors.Is(err, want) {
				t.Errorf("asked: %v, want %v", err, want)
			}
			if _, err := c.Discover(limited(t), service); !errors.Is(err, want) {
				t.Errorf("first: %v, want %v", err, want)
			}
			awaitCovered(t, c, service)
			if _, err := c.Discover(limited(t), service); !errors.Is(err, want) {
				t.Errorf("cached: %v, want %v", err, want)
			}
		}
	})
}

// An empty list and a 404 replace the cached data, errors do not.
func TestErrorsNeverEmptyTheCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "p1", registry.Healthy)
		n := startNode(t, cluster)
		c := newClient(t, func(c *Config) { c.Timeout = 300 * time.Millisecond }, n)
		if _, err := c.Discover(limited(t), "payments"); err != nil {
			t.Fatal(err)
		}
		awaitCovered(t, c, "payments")
		for _, code := range []api.Code{
			api.CodeNoLeader, api.CodeNotReady, api.CodeInternal, api.CodeUnauthorized, api.CodeInvalidRequest,
		} {
			n.intercept(func(w http.ResponseWriter, _ *http.Request) bool {
				problem(w, code)
				return true
			})
			for range 20 {
				if found, err := c.Discover(limited(t), "payments"); err != nil || len(found) != 1 {
					t.Fatalf("%s: %v, %v, want one instance", code, found, err)
				}
				time.Sleep(5 * time.Millisecond) // until the stream is open again
			}
		}
		if age, ok := c.Age("payments"); !ok || age < 300*time.Millisecond {
			t.Errorf("age %v, known: %v, want an age of at least 300 ms", age, ok)
		}
		cluster.remove("payments", "p1")
		n.intercept(nil)
		testutil.Eventually(t, 10*time.Second, func() error {
			if _, err := c.Discover(t.Context(), "payments"); !errors.Is(err, registry.ErrServiceNotFound) {
				return errors.New("it is still found")
			}
			return nil
		})
	})
}

func TestOutdatedDataIsNotUsedAfterAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "p1", registry.Healthy)
		n := startNode(t, cluster)
		c := newClient(t, nil, n)
		if _, err := c.Discover(limited(t), "payments"); err != nil {
			t.Fatal(err)
		}
		awaitCovered(t, c, "payments")
		n.intercept(refuse)
		time.Sleep(2 * defaultLinger) // The service is unused and leaves the stream.
		n.intercept(nil)
		cluster.put("payments", "p2", registry.Healthy)
		time.Sleep(10 * time.Minute)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if found, err := c.Discover(ctx, "payments"); err != nil || len(found) != 2 {
			t.Errorf("got %v, %v, want two instances", idsOf(found), err)
		}
	})
}

// A proxy may send an error or an empty body with status 200.
func TestInvalidResponsesDoNotEmptyTheCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, newCluster(t, "C1"))
		c := newClient(t, nil, n)
		p1 := payments("p1")
		p1.Status = registry.Healthy
		c.cache.load(
			savedService{
				Service: "payments", Index: 7, StateIndex: 9, Cluster: "C1", Instances: []*registry.Instance{&p1},
			},
			receivedPolicy{},
		)
		for _, body := range []string{
			"", "{}", `{"code": "no_leader", "status": 503}`,
			`{"index": 9, "service": "payments", "instances": [null]}`,
		} {
			n.intercept(func(to http.ResponseWriter, _ *http.Request) bool {
				to.Header().Set(api.HeaderCluster, "C1")
				to.Header().Set(api.HeaderIndex, "9")
				_, _ = fmt.Fprint(to, body)
				return true
			})
			if found, err := c.Discover(limited(t), "payments"); err != nil || len(found) != 1 {
				t.Errorf("%q: %v, %v, want one instance", body, found, err)
			}
			if found, err := c.DiscoverWith(limited(t), "payments"); err == nil ||
				errors.Is(err, registry.ErrNoHealthyInstances) {
				t.Errorf("%q: %v, %v, want an error about the response", body, found, err)
			}
		}
	})
}

func TestFrozenNodeDoesNotDelayEveryCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "p1", registry.Healthy)
		frozen, well := startNode(t, cluster), startNode(t, cluster)
		frozen.intercept(func(_ http.ResponseWriter, r *http.Request) bool {
			<-r.Context().Done()
			return true
		})
		c := newClient(t, nil, frozen, well)
		slow := 0
		for range 50 {
			began := time.Now()
			if _, err := c.DiscoverWith(limited(t), "payments"); err != nil {
				t.Fatal(err)
			}
			if time.Since(began) > 500*time.Millisecond {
				slow++
			}
		}
		if slow > 1 {
			t.Errorf("%d of 50 calls waited for the frozen node, want at most 1", slow)
		}
	})
}

func TestReadsNeverGoBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "p1", registry.Healthy)
		ahead, lagging := startNode(t, cluster), startNode(t, cluster)
		c := newClient(t, func(c *Config) { c.InOrder = true }, lagging, ahead)
		lagging.member.Pause()
		cluster.put("payments", "p2", registry.Healthy)
		cluster.put("payments", "p3", registry.Healthy)
		c.calls.Observe("C1", 4) // as after a write
		for range 10 {
			found, err := c.DiscoverWith(limited(t), "payments")
			if err != nil || len(found) != 3 {
				t.Fatalf("got %v, %v, want three instances", idsOf(found), err)
			}
		}
	})
}

// The stream may come from a node that is behind the one that served a direct read.
func TestCacheIsNotOlderThanDirectReads(t *testing.T) {
	for name, change := range map[string]func(cluster *testCluster){
		"another instance": func(cluster *testCluster) { cluster.put("payments", "p2", registry.Healthy) },
		"nobody left":      func(cluster *testCluster) { cluster.remove("payments", "p1") },
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster := newCluster(t, "C1")
			cluster.put("payments", "p1", registry.Healthy)
			lags, ahead := startNode(t, cluster), startNode(t, cluster)
			c := newClient(t, func(c *Config) { c.InOrder = true }, lags, ahead)
			if _, err := c.Discover(limited(t), "payments"); err != nil {
				t.Fatal(err)
			}
			awaitCovered(t, c, "payments")
			lags.member.Pause()
			change(cluster)
			read, _ := c.DiscoverWith(limited(t), "payments", Linearizable())
			again, _ := c.Discover(limited(t), "payments")
			before, after := slices.Sorted(slices.Values(idsOf(read))), idsOf(again)
			if len(before) == 1 || !slices.Equal(before, after) {
				t.Errorf("%s: a direct read returned %v, then the cache %v", name, before, after)
			}

			// Discover starts a background probe if the service is empty. That is not a direct read.
			directReads := func() int {
				synctest.Wait()
				return discovers(lags) - probes(lags) + discovers(ahead) - probes(ahead)
			}
			asked := directReads()
			if _, _ = c.Discover(limited(t), "payments"); directReads() != asked {
				t.Errorf("%s: the cache was not used after it had caught up", name)
			}
		})
	}
}

// The first snapshot includes the client's own writes and everything that it has read.
func TestNewWatchIsNotOlderThanEarlierReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "p1", registry.Healthy)
		ahead, lags := startNode(t, cluster), startNode(t, cluster)
		lags.member.Pause()
		cluster.put("payments", "p2", registry.Healthy)
		c := newClient(t, func(c *Config) { c.InOrder = true }, ahead, lags)
		if found, err := c.DiscoverWith(limited(t), "payments"); err != nil || len(found) != 2 {
			t.Fatalf("got %v, %v, want two instances", found, err)
		}
		ahead.intercept(
			func(to http.ResponseWriter, r *http.Request) bool { return r.URL.Path == "/v1/watch" && refuse(to, r) },
		)
		time.AfterFunc(5*time.Second, func() { lags.member.Resume() })
		for s, err := range watchUntilBreak(t, c, "payments") {
			if errors.Is(err, ErrUnreachable) {
				continue // until the node has caught up
			}
			if err != nil || len(s.Instances) != 2 {
				t.Errorf("got %v, %v, want two instances", idsOf(s.Instances), err)
			}
			break
		}
	})
}

func TestLinearizableReadReportsNoLeader(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		f.log.SetLeader(nil)
		if _, err := c.DiscoverWith(t.Context(), "payments", Linearizable()); !errors.Is(err, ErrNoLeader) ||
			errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("got %v, want only ErrNoLeader", err)
		}
	})
}
