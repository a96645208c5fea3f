package consensus

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil"
)

func TestStaleNodeKeepsAskingForAReadIndex(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, rounds := newReader()
		m.reads.rounds.do = func(context.Context) (confirmation, error) {
			rounds.Add(1)
			return confirmation{}, fault.ErrNoLeader
		}
		defer m.reads.rounds.close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		m.keepFresh(ctx)
		if n := rounds.Load(); n < 60 || n > int32(time.Minute/leaderRetryInterval)+1 {
			t.Errorf("%d rounds in a minute, want one every %v to 1s", n, leaderRetryInterval)
		}
		if age, ok := m.Age(); ok {
			t.Errorf("the age is %v, and the node has never caught up", age)
		}
	})
}

func TestAgeCountsFromTheRequest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, _ := newReader()
		m.reads.rounds = newCoalescer(func(context.Context) (confirmation, error) {
			time.Sleep(time.Second)
			return confirmation{}, nil
		})
		defer m.reads.rounds.close()
		m.refresh(t.Context())
		if age, ok := m.Age(); !ok || age != time.Second {
			t.Errorf("got %v, %v, want 1s, true", age, ok)
		}
		time.Sleep(time.Minute)
		if age, ok := m.Age(); !ok || age != time.Minute+time.Second {
			t.Errorf("got %v, %v, want 1m1s, true", age, ok)
		}
	})
}

func TestTargetIndexWhileCatchingUp(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		follower := c.others(c.leader())[0]
		follower.stop()
		want := c.commitOn(c.others(follower), "missed")
		follower.open()
		release := follower.machine.Hold()
		defer release()
		follower.run()
		await := func(want uint64) {
			t.Helper()
			testutil.Eventually(t, testTimeout, func() error {
				if got := follower.TargetIndex(); got != want {
					return fmt.Errorf("the target index is %d, not %d", got, want)
				}
				return nil
			})
		}
		await(want)
		release()
		await(0)
	})
}

// countingCluster is three voters that count the calls for their term.
func countingCluster(w *testNetwork) (*testCluster, *atomic.Int64) {
	calls := new(atomic.Int64)
	var nodes []*testNode
	for _, name := range []string{"n1", "n2", "n3"} {
		n := w.newNode(name).open()
		callTerm.Handle(n.peers, func(context.Context, rpc.None) (uint64, error) {
			calls.Add(1)
			return n.Term(), nil
		})
		nodes = append(nodes, n.run())
	}
	return w.bootstrap(nodes...), calls
}

func TestIdleNodesStayFreshWithoutRoundsOfConfirmation(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c, calls := countingCluster(w)
		c.commit("first")
		time.Sleep(5 * time.Second)
		calls.Store(0)
		for range 1000 {
			time.Sleep(7 * time.Millisecond)
			for _, n := range c.nodes {
				limit := defaultReadIndexInterval + 110*time.Millisecond
				if age, ok := n.Age(); !ok || age > limit {
					t.Fatalf("%s has the age %s (known: %t), want at most %s", n.config.Name, age, ok, limit)
				}
			}
		}
		if calls.Load() > 0 {
			t.Errorf("%d calls for the term, want none", calls.Load())
		}
	})
}

// Until the leader steps down, its replicas accept its heartbeats, and it responds to their calls.
func TestAgeCountsFromTheLossOfTheMajority(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		voters := c.others(c.leader())
		isolated := []*testNode{c.leader(), c.addReplica("r1"), c.addReplica("r2")}
		c.commit("before")
		time.Sleep(5 * time.Second)
		for _, v := range voters {
			for _, n := range isolated {
				w.Disconnect(n.config.Name, v.config.Name)
			}
		}
		cut := time.Now()
		for range 100 {
			time.Sleep(10 * time.Millisecond)
			for _, n := range isolated {
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Millisecond)
				n.refresh(ctx)
				cancel()
				if age, _ := n.Age(); age < time.Since(cut) {
					t.Fatalf("%s has the age %s, but the majority was lost %s ago", n.config.Name, age, time.Since(cut))
				}
			}
		}
	})
}

func TestRecentIndexIsAsOldAsItsHeartbeats(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		c.commit("first")
		follower := c.others(c.leader())[0]
		time.Sleep(concurrent.Align(5*time.Second, time.Second) + 60*time.Millisecond)
		follower.refresh(t.Context())
		if age, _ := follower.Age(); age < 60*time.Millisecond || age > 70*time.Millisecond {
			t.Errorf("the age is %s, want the 60 ms since the last heartbeat", age)
		}
	})
}

func TestRunningNodeNoticesThatItIsAheadOfItsLeader(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		index := c.commit("first")
		follower := c.others(c.leader())[0]
		time.Sleep(5 * time.Second)
		follower.machine.ApplyBatch([]*raft.Log{{Index: index + 100, Term: follower.Term()}})
		follower.refresh(t.Context())
		if _, ok := follower.Age(); ok || follower.Diverged() == nil {
			t.Errorf("age known: %t, error: %v; want a node that has diverged", ok, follower.Diverged())
		}
	})
}
