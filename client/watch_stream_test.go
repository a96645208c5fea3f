package client

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/registry"
)

// After a restore from older data, the cluster is behind the index that the client has seen. The client must not wait
// for it.
func TestWatchAfterRestoreFromOlderData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("a", "a1", registry.Healthy)
		cluster.put("b", "b1", registry.Healthy)
		for range 5 {
			cluster.put("b", "b2", registry.Healthy)
		}
		nodes := []*testNode{startNode(t, cluster), startNode(t, cluster)}
		c := newClient(t, nil, nodes...)
		if _, err := c.Discover(limited(t), "a"); err != nil {
			t.Fatal(err)
		}
		snapshots, fresh := 0, false
		for s, err := range watchUntilBreak(t, c, "b") {
			switch {
			case errors.Is(err, ErrNewHistory):
				fresh = true
			case err == nil:
				if snapshots++; snapshots == 1 {
					cluster.rewind(4)
					cluster.remove("b", "b2")
				}
			}
			if fresh && err == nil && slices.Equal(idsOf(s.Instances), []string{"b1"}) {
				break
			}
		}
		if !fresh || snapshots < 2 {
			t.Errorf("new history: %v, after %d snapshots, want a new history and at least 2", fresh, snapshots)
		}
	})
}

func TestWatchWaitsForNodesThatAreBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("a", "a1", registry.Healthy)
		ahead, lagging := startNode(t, cluster), startNode(t, cluster)
		lagging.member.Pause()
		c := newClient(t, func(c *Config) { c.InOrder = true }, ahead, lagging)
		cluster.put("a", "a2", registry.Healthy)
		told := 0
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute) // the penalty of a failed node lasts up to a minute
		defer cancel()
		for _, err := range c.Watch(ctx, "a") {
			if errors.Is(err, ErrNewHistory) {
				t.Fatal("unexpected ErrNewHistory")
			}
			if told++; told == 1 {
				ahead.intercept(refuse)
				time.AfterFunc(15*time.Second, func() { ahead.intercept(nil) })
				time.AfterFunc(time.Second, func() { cluster.put("a", "a3", registry.Healthy) })
			}
			if found, _ := c.Discover(t.Context(), "a"); len(found) == 3 {
				return
			}
		}
		t.Error("the watch ended before a3 was seen")
	})
}

// After a restore from older data, the client accepts lower indexes and requires no higher ones.
func TestStreamResetLowersTheIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "p1", registry.Healthy)
		for range 5 {
			cluster.put("payments", "p2", registry.Healthy)
		}
		n := startNode(t, cluster)
		c := newClient(t, nil, n)
		n.intercept(func(_ http.ResponseWriter, r *http.Request) bool {
			if query := r.URL.Query(); r.URL.Path == api.PathWatch {
				query.Del(api.ParamMinIndex) // With it, the node would refuse the stream instead of resetting it.
				query.Del(api.ParamWait)
				r.URL.RawQuery = query.Encode()
			}
			return false
		})
		told, fresh := 0, false
		for s, err := range watchUntilBreak(t, c, "payments") {
			if errors.Is(err, ErrNewHistory) {
				fresh = true
			}
			if err != nil {
				continue // no node responds for a moment
			}
			if told++; told > 1 {
				if ids := idsOf(s.Instances); !fresh || !slices.Equal(ids, []string{"p1"}) {
					t.Errorf("%v; new history: %v, want a new history and its snapshot", ids, fresh)
				}
				break
			}
			cluster.rewind(5)
		}
		if told != 2 {
			t.Errorf("%d elements, want 2", told)
		}
		if found, err := c.DiscoverWith(limited(t), "payments"); err != nil || len(found) != 1 {
			t.Errorf("a node is asked: %v, %v, want one instance", found, err)
		}
	})
}

// The first node was cut off from its cluster. It keeps the stream open, and says that its state is old.
func TestWatchLeavesNodeWithAnOldState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "p1", registry.Healthy)
		first, second := startNode(t, cluster), startNode(t, cluster)
		first.member.Pause()
		second.member.Pause()
		c := newClient(t, func(c *Config) { c.InOrder, c.Linger = true, time.Hour }, first, second)
		if _, err := c.Discover(t.Context(), "payments"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Minute)
		if count := len(streams(first)) + len(streams(second)); count != 1 {
			t.Errorf("the client has opened %d streams, although all nodes have an old state", count)
		}
		second.member.Resume()
		cluster.put("payments", "p2", registry.Healthy)
		time.Sleep(20 * time.Second)
		if found, err := c.Discover(t.Context(), "payments"); err != nil || len(found) != 2 {
			t.Errorf("the client knows %v, %v, want two instances", found, err)
		}
	})
}

// A process that was stopped with SIGSTOP keeps its connections open.
func TestWatchLeavesFrozenNodeWithin20Seconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "p1", registry.Healthy)
		first, second := startNode(t, cluster), startNode(t, cluster)
		c := newClient(t, func(c *Config) { c.InOrder = true }, first, second)
		ctx := limited(t)
		var froze time.Time
		for s, err := range c.Watch(t.Context(), "payments") {
			if err != nil {
				t.Fatal(err)
			}
			if len(s.Instances) == 2 {
				break
			}
			first.frozen.Store(true)
			cluster.put("payments", "p2", registry.Healthy)
			froze = time.Now()
		}
		if took := time.Since(froze); took > 21*time.Second || ctx.Err() == nil && took < time.Second {
			t.Errorf("p2 was seen after %s, want 1 to 21 s", took)
		}
	})
}
