package client

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/testutil"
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
			case errors.Is(err, ErrClusterReset):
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

// The cluster has used the lost indexes again before the client returns, as in issue 16028 of etcd.
func TestWatchNoticesLostWritesBehindAHigherIndex(t *testing.T) {
	for name, lostWrite := range map[string]func(*testCluster){
		"registration":   func(c *testCluster) { c.put("payments", "lost", registry.Healthy) },
		"deregistration": func(c *testCluster) { c.remove("payments", "p1") },
		"change":         func(c *testCluster) { c.put("payments", "p1", registry.Healthy) },
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster := newCluster(t, "C1")
			cluster.put("payments", "p1", registry.Healthy)
			lostWrite(cluster)
			c := newClient(t, nil, startNode(t, cluster), startNode(t, cluster))
			next, stop := iter.Pull2(watchUntilBreak(t, c, "payments"))
			defer stop()
			_, _, _ = next()

			cluster.rewind(1)
			cluster.put("orders", "o1", registry.Healthy)
			cluster.put("payments", "p2", registry.Healthy)
			if s, err, _ := next(); !errors.Is(err, ErrClusterReset) {
				t.Fatalf("%s: got %v, %v, want %v", name, described(s.Instances), err, ErrClusterReset)
			}
			want := described(valuesOf(slices.Collect(cluster.state().Service("payments").Instances())))
			if s, err, _ := next(); !slices.Equal(described(s.Instances), want) {
				t.Errorf("%s: got %v, %v, want %v", name, described(s.Instances), err, want)
			}
		})
	}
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
		// the penalty of a failed node lasts up to a minute
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		for _, err := range c.Watch(ctx, "a") {
			if errors.Is(err, ErrClusterReset) {
				t.Fatal("unexpected ErrClusterReset")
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
			if errors.Is(err, ErrClusterReset) {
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
		if took := time.Since(froze); took > 21*time.Second || (ctx.Err() == nil && took < time.Second) {
			t.Errorf("p2 was seen after %s, want 1 to 21 s", took)
		}
	})
}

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
		if ended() != 1 || len(streams(n)) != 3 {
			t.Errorf("%d watches ended of %v, want 1 and no further stream", ended(), streams(n))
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
				removed = cluster.drain(t.Context(), "payments", "p1")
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

func TestOnlyADrainCostsAnAcknowledgement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		n := startNode(t, cluster)
		c := newClient(t, nil, n)
		go func() {
			for range c.Watch(t.Context(), "payments") {
			}
		}()
		for _, service := range []string{"payments", "payments", "elsewhere"} {
			cluster.put(service, "p1", registry.Healthy)
			time.Sleep(time.Minute)
		}
		index := cluster.drain(t.Context(), "payments", "p1")
		time.Sleep(time.Second)
		if acks := n.acknowledged(); !slices.Contains(acks, index) || acks[0] < index-1 {
			t.Errorf("acknowledged %v, want only the drain at %d", acks, index)
		}
		_ = c.Close()
	})
}

// Drains wait for the acknowledgement, and no later event would trigger another one.
func TestFailedAcknowledgementIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "p1", registry.Healthy)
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
		index := cluster.drain(t.Context(), "payments", "p1")
		synctest.Sleep((150 + 300 + 600) * time.Millisecond) // the three delays with the most jitter
		if acks := n.acknowledged(); !slices.Contains(acks, index) || refused.Load() > 5 {
			t.Errorf("acknowledged %v after %d refusals, want the last index after at most 5", acks, refused.Load())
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
		time.Sleep(time.Second)
		cluster.drain(t.Context(), "payments", "p1")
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
