package drain

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/store/catalog"
)

// latency is the time from one node to another.
const latency = time.Millisecond

// testCluster has the nodes n1, n2 and n3 with the IDs R1, R2 and R3.
type testCluster struct {
	*testing.T
	drainers map[string]*Drainer
	catalogs map[string]*catalog.Catalog

	mu          sync.Mutex
	unreachable map[string]bool
	founders    map[string]bool
	calls       map[string]int
	silentSince map[link]time.Time
}

// link has the Raft IDs of a node and of another one that it listens to.
type link struct{ from, to string }

// member is one node's view of a testCluster. It implements [Cluster].
type member struct {
	*testCluster
	id string
}

func (m member) RaftID() string { return m.id }

func (member) Voters() []string { return []string{"R1", "R2", "R3"} }

func (m member) Silence(id string) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if since, silent := m.silentSince[link{m.id, id}]; silent {
		return time.Since(since)
	}
	return 0
}

func (member) NodeNames() map[string]string {
	return map[string]string{"R1": "n1", "R2": "n2", "R3": "n3"}
}

func (m member) FormedCluster() bool { return m.founders[m.id] }

func (m member) Call(ctx context.Context, id, name string, request []byte) ([]byte, error) {
	m.set(func() { m.calls[id]++ })
	if err := m.travel(ctx, id); err != nil {
		return nil, err
	}
	handlers := testutil.Handlers{}
	m.drainers[id].HandleCalls(handlers)
	response, err := handlers[name](ctx, request)
	if err != nil {
		return nil, err
	}
	return response, m.travel(ctx, id)
}

func (m member) travel(ctx context.Context, id string) error {
	select {
	case <-time.After(latency):
	case <-ctx.Done():
		return ctx.Err()
	}
	m.mu.Lock()
	unreachable := m.unreachable[id]
	m.mu.Unlock()
	if unreachable {
		<-ctx.Done()
	}
	return ctx.Err()
}

func (c *testCluster) set(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
}

// testWithCluster runs a test with nodes that started long ago and have applied index 7.
func testWithCluster(t *testing.T, test func(c *testCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &testCluster{
			T: t, drainers: map[string]*Drainer{}, catalogs: map[string]*catalog.Catalog{},
			unreachable: map[string]bool{}, founders: map[string]bool{}, calls: map[string]int{},
			silentSince: map[link]time.Time{},
		}
		for id := range (member{}).NodeNames() {
			c.catalogs[id] = catalog.New(catalog.NewState())
			c.apply(id, 7)
			c.drainers[id] = New(member{c, id}, oldWatchers(), c.catalogs[id].WaitForIndex)
		}
		test(c)
	})
}

func (c *testCluster) apply(id string, index uint64) {
	txn := c.catalogs[id].State().Txn()
	txn.SetIndex(index)
	c.catalogs[id].Publish(txn.Commit(), nil)
}

func (c *testCluster) add(id, name string) *Watch {
	c.Helper()
	return add(c.T, c.drainers[id].watchers, name, "payments")
}

// wantDrained drains index 7 of payments through n1, and checks the result and the time that it takes, give or take
// some calls.
func (c *testCluster) wantDrained(timeout, took time.Duration, confirmed int, unconfirmed ...string) {
	c.Helper()
	c.wantDrainedAt(c.Context(), 7, timeout, took, confirmed, unconfirmed...)
}

func (c *testCluster) wantDrainedAt(
	ctx context.Context, index uint64, timeout, took time.Duration, confirmed int, unconfirmed ...string,
) {
	c.Helper()
	start := time.Now()
	got := c.drainers["R1"].Drain(ctx, []string{"payments"}, index, timeout)
	want := api.DrainResult{Confirmed: confirmed, Unconfirmed: append([]string{}, unconfirmed...)}
	if diff := cmp.Diff(want, got); diff != "" {
		c.Errorf("(-want +got)\n%s", diff)
	}
	if elapsed := time.Since(start); elapsed < took || elapsed > took+2*minPause+4*latency {
		c.Errorf("the drain took %s, want %s", elapsed, took)
	}
}

func TestDrainWithoutWatchesAsksEachNodeOnce(t *testing.T) {
	testWithCluster(t, func(c *testCluster) {
		c.wantDrained(time.Minute, 2*latency, 0)
		if diff := cmp.Diff(map[string]int{"R2": 1, "R3": 1}, c.calls); diff != "" {
			t.Errorf("calls (-want +got)\n%s", diff)
		}
	})
}

func TestDrainEndsWithTheLastAcknowledgement(t *testing.T) {
	testWithCluster(t, func(c *testCluster) {
		for id, delay := range map[string]time.Duration{
			"R1": 500 * time.Millisecond, "R2": 900 * time.Millisecond, "R3": 0,
		} {
			w := c.add(id, "on "+id)
			go func() {
				<-w.Notify()
				time.Sleep(delay)
				acknowledge(t, w, 7)
			}()
		}
		c.wantDrained(time.Minute, 900*time.Millisecond, 3)
	})
}

func TestDrainReturnsPendingWatchesAfterTheTimeout(t *testing.T) {
	testWithCluster(t, func(c *testCluster) {
		c.add("R3", "paused")
		c.add("R3", "paused") // A name is listed once.
		c.add("R2", "slow")
		acknowledge(t, c.add("R2", "done"), 8)
		c.wantDrained(2500*time.Millisecond, 2500*time.Millisecond, 1, "paused", "slow")
	})
}

func TestDrainFindsClientsThatMovedToAnotherNode(t *testing.T) {
	testWithCluster(t, func(c *testCluster) {
		c.add("R2", "moved").Close(func() {})
		c.add("R1", "moved too").Close(func() {})
		acknowledge(t, c.add("R3", "moved"), 7)
		acknowledge(t, c.add("R3", "moved too"), 7)
		c.wantDrained(time.Minute, 0, 2)

		c.add("R2", "late").Close(func() {})
		c.wantDrained(5*time.Second, 5*time.Second, 2, "late")
		time.AfterFunc(time.Second, func() { acknowledge(t, c.add("R1", "late"), 7) })
		start := time.Now()
		c.drainers["R1"].Drain(c.Context(), []string{"payments"}, 7, 5*time.Second)
		if took := time.Since(start); took < time.Second || took > time.Second+2*maxPause {
			t.Errorf("the drain took %s; want 1s to %s", took, time.Second+2*maxPause)
		}
	})
}

func TestDrainForgetsLostWatches(t *testing.T) {
	testWithCluster(t, func(c *testCluster) {
		c.add("R2", "lost").Close(func() {})
		time.Sleep(Retention - time.Second)
		start := time.Now()
		drained := c.drainers["R1"].Drain(c.Context(), []string{"payments"}, 7, 5*time.Second)
		took := time.Since(start)
		if len(drained.Unconfirmed) > 0 || took < time.Second-2*latency || took > time.Second+2*maxPause {
			t.Errorf("after %s: %+v; want all confirmed after about 1s", took, drained)
		}
	})
}

func TestDrainWithUnreachableNode(t *testing.T) {
	testWithCluster(t, func(c *testCluster) {
		acknowledge(t, c.add("R2", "on n2"), 7)
		pending := c.add("R3", "pending")
		c.set(func() { c.unreachable["R2"] = true })
		time.AfterFunc(4900*time.Millisecond, func() { acknowledge(t, pending, 7) })
		c.wantDrained(5*time.Second, 5*time.Second+responseTimeout, 1, "node:n2")

		time.AfterFunc(2*time.Second, func() { c.set(func() { c.unreachable["R2"] = false }) })
		start := time.Now()
		drained := c.drainers["R1"].Drain(c.Context(), []string{"payments"}, 7, 5*time.Second)
		took := time.Since(start)
		if drained.Confirmed != 2 || len(drained.Unconfirmed) > 0 || took > 2*time.Second+maxWait+responseTimeout {
			t.Errorf("after %s: %+v; want both confirmed within %s", took, drained,
				2*time.Second+maxWait+responseTimeout)
		}
	})
}

func TestDrainKeepsTheLastResponseOfAnUnreachableNode(t *testing.T) {
	testWithCluster(t, func(c *testCluster) {
		c.add("R2", "pending")
		time.AfterFunc(1500*time.Millisecond, func() { c.set(func() { c.unreachable["R2"] = true }) })
		c.wantDrained(5*time.Second, 5*time.Second+responseTimeout, 0, "pending", "node:n2")
	})
}

func TestDrainWaitsUntilNodesHaveAppliedTheIndex(t *testing.T) {
	testWithCluster(t, func(c *testCluster) {
		for _, id := range []string{"R1", "R2"} {
			acknowledge(t, c.add(id, "on "+id), 8)
		}
		c.wantDrainedAt(c.Context(), 8, 300*time.Millisecond, 300*time.Millisecond, 0, "node:n1", "node:n2", "node:n3")
		for id, delay := range map[string]time.Duration{
			"R1": 800 * time.Millisecond, "R2": 400 * time.Millisecond, "R3": 0,
		} {
			time.AfterFunc(delay, func() { c.apply(id, 8) })
		}
		c.wantDrainedAt(c.Context(), 8, 3*time.Second, 800*time.Millisecond, 2)
	})
}

func TestDrainListsNodesThatJustStarted(t *testing.T) {
	testWithCluster(t, func(c *testCluster) {
		for _, d := range c.drainers {
			d.watchers = NewWatchers(time.Now())
		}
		c.founders["R1"], c.founders["R2"] = true, true
		acknowledge(t, c.add("R3", "on n3"), 7)
		c.wantDrained(10*time.Second, 10*time.Second, 1, "node:n3")
		start := time.Now()
		drained := c.drainers["R1"].Drain(c.Context(), []string{"payments"}, 7, time.Minute)
		if took := time.Since(start); len(drained.Unconfirmed) > 0 || took < 19*time.Second || took > 21*time.Second {
			t.Errorf("after %s: %+v; want all confirmed after about 20s", took, drained)
		}
	})
}

func TestDrainReturnsWhenTheCallerGivesUp(t *testing.T) {
	testWithCluster(t, func(c *testCluster) {
		c.add("R2", "pending")
		acknowledge(t, c.add("R3", "done"), 7)
		ctx, cancel := context.WithCancel(c.Context())
		time.AfterFunc(1500*time.Millisecond, cancel)
		c.wantDrainedAt(ctx, 7, time.Minute, 1500*time.Millisecond, 1, "pending")
		c.wantDrainedAt(ctx, 7, time.Minute, 0, 0, "node:n2", "node:n3") // Only n1 has responded.
	})
}
