package client

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/registry"
)

func streams(n *testNode) []string {
	return slices.DeleteFunc(n.requests(), func(r string) bool { return !strings.HasPrefix(r, "GET /v1/watch?") })
}

func TestWatchYieldsTheNewestSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "p1", registry.Unhealthy)
		c := newClient(t, nil, startNode(t, cluster))
		step := 0
		for s, err := range watchUntilBreak(t, c, "payments") {
			if err != nil {
				t.Fatal(err)
			}
			switch step++; step {
			case 1:
				if len(s.Instances) != 1 || s.Instances[0].Status != registry.Unhealthy {
					t.Fatalf("first %+v, want one unhealthy instance", s)
				}
				cluster.put("payments", "p2", registry.Healthy)
			case 2:
				if !slices.Equal(idsOf(s.Instances), []string{"p1", "p2"}) {
					t.Fatalf("second %+v, want p1 and p2", s)
				}
				cluster.remove("payments", "p1")
				cluster.remove("payments", "p2")
			}
			if step > 2 && len(s.Instances) == 0 {
				return
			}
		}
		t.Error("the watch ended")
	})
}

// hidingSource wraps a client, and leaves out the first instance.
type hidingSource struct{ *Client }

func (s hidingSource) Watch(ctx context.Context, service string) iter.Seq2[registry.Snapshot, error] {
	return func(yield func(registry.Snapshot, error) bool) {
		for snapshot, err := range s.Client.Watch(ctx, service) {
			snapshot.Instances = snapshot.Instances[1:]
			if !yield(snapshot, err) {
				return
			}
		}
	}
}

func TestBalancersShareTheCacheUnlessTheClientIsWrapped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "p1", registry.Healthy)
		c := newClient(t, nil, startNode(t, cluster))
		next, stop := iter.Pull2(roster.Watch(t.Context(), c, "payments"))
		defer stop()
		first, _, _ := next()
		cluster.put("payments", "p2", registry.Healthy)
		second, _, _ := next()
		if changes := second.Instances.Since(first.Instances); len(changes) != 1 {
			t.Errorf("got the changes %v, want only p2", changes)
		}
		if !slices.Equal(second.Instances, c.cache.get("payments").instances) {
			t.Error("the watch has copies, want the instances of the cache")
		}

		for wrapped, err := range roster.Watch(t.Context(), hidingSource{c}, "payments") {
			if err != nil || len(wrapped.Instances) != 1 {
				t.Errorf("through a wrapper: %v, %v, want only p2", wrapped.Instances, err)
			}
			break
		}
	})
}

func TestWatchReportsLossOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "p1", registry.Healthy)
		n := startNode(t, cluster)
		c := newClient(t, nil, n)
		lost, snapshots := 0, 0
		for s, err := range watchUntilBreak(t, c, "payments") {
			switch {
			case errors.Is(err, ErrUnreachable):
				lost++
				time.Sleep(300 * time.Millisecond) // more tries fail
				cluster.put("payments", "p2", registry.Healthy)
				n.intercept(nil)
				continue
			case err != nil:
				t.Fatal(err)
			}
			if snapshots++; snapshots == 1 {
				n.intercept(refuse)
			}
			if len(s.Instances) == 2 {
				break
			}
		}
		if lost != 1 || snapshots != 2 {
			t.Errorf("%d losses reported, %d snapshots, want 1 and 2", lost, snapshots)
		}
	})
}

func TestWatchLeavesNodeWithInvalidEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "p1", registry.Healthy)
		broken, well := startNode(t, cluster), startNode(t, cluster)
		broken.intercept(func(to http.ResponseWriter, r *http.Request) bool {
			if r.URL.Path == "/v1/watch" {
				_, _ = fmt.Fprintln(to, `{"event":"hello","data":{"watch":"w1"}}`)
				_, _ = fmt.Fprintln(
					to,
					`{"event":"snapshot","id":2,"data":{"index":2,"service":"payments","instances":[null]}}`,
				)
			}
			return r.URL.Path == "/v1/watch"
		})
		c := newClient(t, func(c *Config) { c.InOrder = true }, broken, well)
		for s, err := range watchUntilBreak(t, c, "payments") {
			if err != nil || len(s.Instances) != 1 || len(streams(broken)) != 1 {
				t.Errorf("%+v, %v; the broken node was asked %d times", s, err, len(streams(broken)))
			}
			break
		}
		if len(streams(well)) == 0 {
			t.Error("the other node was not asked")
		}
	})
}

// If all nodes send invalid events, the watch reports it, and the nodes are not asked in a tight loop.
func TestInvalidEventsOnAllNodesAreALoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := startNode(t, newCluster(t, "C1")), startNode(t, newCluster(t, "C1"))
		for _, n := range []*testNode{a, b} {
			n.intercept(func(to http.ResponseWriter, r *http.Request) bool {
				_, _ = fmt.Fprintln(to, `{"event":"hello","data":{"watch":"w1"}}`)
				_, _ = fmt.Fprintln(to, `{"event":"delta","id":2,"data":null}`)
				return true
			})
		}
		c := newClient(t, nil, a, b)
		for _, err := range watchUntilBreak(t, c, "payments") {
			if !errors.Is(err, ErrUnreachable) {
				t.Errorf("got %v, want %v", err, ErrUnreachable)
			}
			break
		}
		time.Sleep(time.Minute)
		if asked := len(streams(a)) + len(streams(b)); asked < 10 || asked > 60 {
			t.Errorf("within a minute the nodes were asked %d times, want 10 to 60", asked)
		}
	})
}

func TestCloseEndsWatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newClient(t, nil, startNode(t, newCluster(t, "C1")))
		var last error
		for _, err := range watchUntilBreak(t, c, "payments") {
			last = err
			if err == nil {
				_ = c.Close()
			}
		}
		if !errors.Is(last, ErrClosed) {
			t.Errorf("got %v, want %v", last, ErrClosed)
		}
		if _, err := c.Discover(t.Context(), "payments"); !errors.Is(err, ErrClosed) {
			t.Errorf("got %v, want %v", err, ErrClosed)
		}
	})
}
