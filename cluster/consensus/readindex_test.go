package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/testutil"
)

func TestReadIndexCoversEarlierCommitsOnEveryNode(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		for i := range 20 {
			index := c.commit(fmt.Sprint(i))
			for _, n := range c.nodes {
				read, err := n.ReadIndex(testContext(t))
				if err != nil || read < index {
					t.Fatalf("%s: read index %d (%v), committed %d", n.config.Name, read, err, index)
				}
				if read, err := n.LeaderIndex(testContext(t)); err != nil || read < index {
					t.Fatalf("%s: index of the leader %d (%v), committed %d", n.config.Name, read, err, index)
				}
			}
		}
	})
}

func TestIsolatedLeaderConfirmsNoReadIndex(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		before := c.commit("before")
		old := c.leader()
		for _, n := range c.others(old) {
			w.Disconnect(old.config.Name, n.config.Name)
		}
		began := time.Now()
		if index, err := old.ReadIndex(testContext(t)); !errors.Is(err, fault.ErrNoLeader) {
			t.Errorf("the isolated leader confirms %d (%v), want ErrNoLeader", index, err)
		}
		if took := time.Since(began); took > 2*readIndexWait+confirmTimeout {
			t.Errorf("the error took %v, want at most %v", took, 2*readIndexWait+confirmTimeout)
		}

		after := c.commitOn(c.others(old), "after")
		for _, n := range c.others(old) {
			if read, err := n.ReadIndex(testContext(t)); err != nil || read < after {
				t.Errorf("%s: read index %d (%v), committed %d", n.config.Name, read, err, after)
			}
		}
		if read, err := old.confirmAsLeader(t.Context()); err == nil {
			t.Errorf("the old leader confirms %d, want an error", read)
		}
		if applied := old.machine.Applied(); applied >= after || applied < before {
			t.Errorf("the old leader has applied %d, and %d before", applied, before)
		}

		w.Reconnect()
		testutil.Eventually(t, testTimeout, func() error {
			read, err := old.ReadIndex(testContext(t))
			if err == nil && read < after {
				t.Fatalf("read index %d after the partition, committed %d", read, after)
			}
			return err
		})
	})
}

func TestLeaderAsksOnlyAMajorityUntilOneOfThemFails(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c, calls := countingCluster(w)
		c.commit("first")
		leader := c.leader()
		confirm := func() time.Duration {
			t.Helper()
			began := time.Now()
			if err := leader.ConfirmLeadership(t.Context()); err != nil {
				t.Fatal(err)
			}
			return time.Since(began)
		}
		time.Sleep(5 * time.Second)
		calls.Store(0)
		for range 10 {
			confirm()
		}
		if calls.Load() != 20 {
			t.Errorf("%d calls in 10 rounds, want those of the leader and one follower", calls.Load())
		}

		for _, n := range c.others(leader) {
			if slices.Contains(leader.reads.lastQuorum, n.RaftID()) {
				w.Disconnect(leader.config.Name, n.config.Name)
			}
		}
		if first, next := confirm(), confirm(); first > 2*spareVoterDelay || next >= spareVoterDelay {
			t.Errorf("two rounds without that follower took %s and %s, want one delay of %s",
				first, next, spareVoterDelay)
		}
	})
}

// The old leader can reach two read replicas, but no other voter. VerifyLeader of Raft would count the replicas.
func TestReadReplicasDoNotConfirmALeader(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3, func(c *testConfig) {
			if c.Name == "n2" {
				c.TuneRaft = func(r *raft.Config) { // The leader does not step down.
					r.HeartbeatTimeout, r.ElectionTimeout, r.LeaderLeaseTimeout = testTimeout, testTimeout, testTimeout
				}
			}
		})
		replicas := []*testNode{c.addReplica("r1"), c.addReplica("r2")}
		old, voters := c.nodes[1], []*testNode{c.nodes[0], c.nodes[2]}
		testutil.Eventually(t, testTimeout, func() error {
			if old.IsLeader() {
				return nil
			}
			_, _ = c.leader().RequestTransfer(t.Context(), old.RaftID())
			return errors.New("n2 is not the leader")
		})
		c.commit("before")

		for _, v := range voters {
			for _, n := range append(replicas, old) {
				w.Disconnect(n.config.Name, v.config.Name)
			}
		}
		after := c.commitOn(voters, "after")
		var readers sync.WaitGroup
		for _, n := range append(replicas, old) {
			readers.Go(func() {
				if read, err := n.confirm(t.Context()); !errors.Is(err, fault.ErrNoLeader) {
					t.Errorf("%s confirms %d (%v); committed is %d", n.config.Name, read, err, after)
				}
			})
		}
		readers.Wait()
		began := time.Now()
		if read, err := old.confirmAsLeader(t.Context()); err == nil || time.Since(began) > confirmTimeout {
			t.Errorf("a round returned %d (%v) after %v, want an error within %v", read, err, time.Since(began),
				confirmTimeout)
		}
		if !old.IsLeader() {
			t.Error("the old leader has stepped down, so the test proves nothing")
		}
	})
}

func TestNewLeaderConfirmsNoReadIndexBeforeItIsReady(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1)
		n := c.leader()
		if _, err := n.confirmAsLeader(t.Context()); err != nil {
			t.Fatal(err)
		}
		n.readyTerm.Store(n.Term() - 1)
		if index, err := n.confirmAsLeader(t.Context()); !errors.Is(err, fault.ErrNoLeader) {
			t.Errorf("a leader that is not ready confirms %d (%v)", index, err)
		}
	})
}

// newReader returns a reader without a leader.
func newReader() (m *Node, rounds *atomic.Int32) {
	rounds = new(atomic.Int32)
	m = bareNode()
	m.view.noWrites = fault.ErrNoLeader
	m.reads.rounds = newCoalescer(func(ctx context.Context) (confirmation, error) {
		rounds.Add(1)
		select {
		case <-time.After(readIndexWait):
		case <-ctx.Done():
		}
		return confirmation{}, fault.ErrNoLeader
	})
	return m, rounds
}

func TestReadIndexWaitsForALimitedTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, _ := newReader()
		start := time.Now()
		if _, err := m.ReadIndex(t.Context()); !errors.Is(err, fault.ErrNoLeader) ||
			time.Since(start) != readIndexWait {
			t.Errorf("%v after %v, want ErrNoLeader after %v", err, time.Since(start), readIndexWait)
		}
		ctx, cancel := context.WithTimeout(t.Context(), readIndexWait/2)
		defer cancel()
		start = time.Now()
		if _, err := m.ReadIndex(ctx); err == nil || time.Since(start) != readIndexWait/2 {
			t.Errorf("with a shorter context: %v after %v, want an error after %v", err, time.Since(start),
				readIndexWait/2)
		}
		m.reads.rounds.close()
		start = time.Now()
		if _, err := m.ReadIndex(t.Context()); !errors.Is(err, fault.ErrNoLeader) || time.Since(start) > 0 {
			t.Errorf("after the member was closed: %v after %v, want ErrNoLeader immediately", err, time.Since(start))
		}
	})
}

// A follower may apply an entry before the leader.
// A client that has seen it there must see it on all nodes from then on.
func TestReadIndexCoversEntriesThatOnlyAFollowerHasApplied(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		c.commit("before")
		leader := c.leader()
		follower := c.others(leader)[0]
		before := leader.machine.Applied()
		release := leader.machine.Hold()
		defer release()
		go func() { _, _ = leader.appendEntry(testContext(t), []byte("x")) }()
		testutil.Eventually(t, testTimeout, func() error {
			if follower.machine.Applied() <= before {
				return errors.New("the follower has not applied it")
			}
			return nil
		})
		seen := follower.machine.Applied()
		if applied := leader.machine.Applied(); applied != before {
			t.Errorf("the leader has applied %d, so the test proves nothing", applied)
		}
		for _, n := range c.nodes {
			limit, err := n.MaxCommitIndex(testContext(t))
			if err != nil || limit < seen {
				t.Errorf("%s: the maximum is %d (%v), and a follower has applied %d", n.config.Name, limit, err, seen)
			}
			if read, err := n.ReadIndex(testContext(t)); err != nil || read != seen {
				t.Errorf("%s: the read index is %d (%v), and a follower has applied %d", n.config.Name, read, err, seen)
			}
		}
	})
}

// The last entry is a barrier, which never reaches the state machine.
func TestMaxCommitIndexMayExceedTheAppliedIndex(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		n := w.startCluster(1).leader()
		index := n.commit("x")
		if err := n.raft.Barrier(testTimeout).Error(); err != nil {
			t.Fatal(err)
		}
		limit, err := n.MaxCommitIndex(testContext(t))
		if read, err := n.ReadIndex(testContext(t)); err != nil || read != index {
			t.Errorf("the read index is %d (%v), not %d", read, err, index)
		}
		if err != nil || limit <= index || limit != n.raft.CommitIndex() {
			t.Errorf("the maximum is %d (%v), committed %d", limit, err, n.raft.CommitIndex())
		}
	})
}

func TestIsolatedLeaderKnowsNoMaxCommitIndex(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		c.commit("before")
		old := c.leader()
		for _, n := range c.others(old) {
			w.Disconnect(old.config.Name, n.config.Name)
		}
		if limit, err := old.MaxCommitIndex(testContext(t)); !errors.Is(err, fault.ErrNoLeader) {
			t.Errorf("the isolated leader returns %d (%v), want ErrNoLeader", limit, err)
		}
		after := c.commitOn(c.others(old), "after")
		for _, n := range c.others(old) {
			if limit, err := n.MaxCommitIndex(testContext(t)); err != nil || limit < after {
				t.Errorf("%s: the maximum is %d (%v), committed %d", n.config.Name, limit, err, after)
			}
		}
	})
}

func TestReadIndexAndMaxCommitIndexShareRounds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		rounds := 0
		m, _ := newReader()
		m.reads.rounds = newCoalescer(func(context.Context) (confirmation, error) {
			rounds++
			time.Sleep(readIndexWait / 4)
			return confirmation{Command: 3, Committed: 5}, nil
		})
		defer m.reads.rounds.close()
		var reads sync.WaitGroup
		for range 10 {
			reads.Go(func() {
				if read, err := m.ReadIndex(t.Context()); read != 3 || err != nil {
					t.Errorf("the read index is %d, %v, want 3", read, err)
				}
			})
			reads.Go(func() {
				if limit, err := m.MaxCommitIndex(t.Context()); limit != 5 || err != nil {
					t.Errorf("the maximum is %d, %v, want 5", limit, err)
				}
			})
		}
		reads.Wait()
		if rounds > 2 {
			t.Errorf("%d rounds, want at most 2", rounds)
		}
	})
}
