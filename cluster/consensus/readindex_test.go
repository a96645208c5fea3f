package consensus

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/fault"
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
			w.disconnect(old.config.Name, n.config.Name)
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
		if read, err := old.confirmer.confirmAsLeader(t.Context()); err == nil {
			t.Errorf("the old leader confirms %d, want an error", read)
		}
		if applied := old.machine.Applied(); applied >= after || applied < before {
			t.Errorf("the old leader has applied %d, and %d before", applied, before)
		}

		w.reconnect()
		testutil.Eventually(t, testTimeout, func() error {
			read, err := old.ReadIndex(testContext(t))
			if err == nil && read < after {
				t.Fatalf("read index %d after the partition, committed %d", read, after)
			}
			return err
		})
	})
}

// The old leader can reach two read replicas, but no other voter. VerifyLeader of Raft would count the replicas.
func TestReadReplicasDoNotConfirmALeader(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3, func(c *Config) {
			if c.Name == "n2" {
				c.TuneRaft = func(r *raft.Config) { // The leader does not step down.
					r.HeartbeatTimeout, r.ElectionTimeout, r.LeaderLeaseTimeout = testTimeout, testTimeout, testTimeout
				}
			}
		})
		replica := func(c *Config) { c.NonVoter = true }
		replicas := []*testNode{c.add("r1", replica).start().waitForCluster(), c.add("r2", replica).start().waitForCluster()}
		old, voters := c.nodes[1], []*testNode{c.nodes[0], c.nodes[2]}
		testutil.Eventually(t, testTimeout, func() error {
			if old.IsLeader() {
				return nil
			}
			_, _ = c.leader().TransferLeadership(t.Context(), "n2")
			return errors.New("n2 is not the leader")
		})
		c.commit("before")

		for _, v := range voters {
			for _, n := range append(replicas, old) {
				w.disconnect(n.config.Name, v.config.Name)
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
		if read, err := old.confirmer.confirmAsLeader(t.Context()); err == nil || time.Since(began) > confirmTimeout {
			t.Errorf("a round returned %d (%v) after %v, want an error within %v", read, err, time.Since(began), confirmTimeout)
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
		if _, err := n.confirmer.confirmAsLeader(t.Context()); err != nil {
			t.Fatal(err)
		}
		n.leadership.readyTerm.Store(n.Term() - 1)
		if index, err := n.confirmer.confirmAsLeader(t.Context()); !errors.Is(err, fault.ErrNoLeader) {
			t.Errorf("a leader that is not ready confirms %d (%v)", index, err)
		}
	})
}

func TestDecodeConfirmation(t *testing.T) {
	t.Parallel()
	for _, b := range [][]byte{nil, make([]byte, 8), make([]byte, 15), make([]byte, 17)} {
		if c, err := decodeConfirmation(b); err == nil {
			t.Errorf("%d bytes are decoded as %v, want an error", len(b), c)
		}
	}
	if c, err := decodeConfirmation(confirmation{1 << 60, 7}.encode()); err != nil || c != (confirmation{1 << 60, 7}) {
		t.Errorf("got %v, %v, want what was encoded", c, err)
	}
}

// newReader returns a reader without a leader.
func newReader() (m *reader, rounds *atomic.Int32) {
	rounds = new(atomic.Int32)
	m = &reader{raft: &raftNode{multiplier: 1}, removalWatcher: &removalWatcher{}, machine: newTestMachine(), interval: time.Second}
	m.diagnosis = &diagnosis{removalWatcher: m.removalWatcher, leadership: &leadership{view: leaderView{noWrites: fault.ErrNoLeader}}}
	m.rounds = newCoalescer(func(ctx context.Context) (confirmation, error) {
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
		if _, err := m.ReadIndex(t.Context()); !errors.Is(err, fault.ErrNoLeader) || time.Since(start) != readIndexWait {
			t.Errorf("%v after %v, want ErrNoLeader after %v", err, time.Since(start), readIndexWait)
		}
		ctx, cancel := context.WithTimeout(t.Context(), readIndexWait/2)
		defer cancel()
		start = time.Now()
		if _, err := m.ReadIndex(ctx); err == nil || time.Since(start) != readIndexWait/2 {
			t.Errorf("with a shorter context: %v after %v, want an error after %v", err, time.Since(start), readIndexWait/2)
		}
		m.rounds.close()
		start = time.Now()
		if _, err := m.ReadIndex(t.Context()); !errors.Is(err, fault.ErrNoLeader) || time.Since(start) > 0 {
			t.Errorf("after the member was closed: %v after %v, want ErrNoLeader immediately", err, time.Since(start))
		}
	})
}

// A follower may apply an entry before the leader. A client that has seen it there must see it on all nodes from then on.
func TestReadIndexCoversEntriesThatOnlyAFollowerHasApplied(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		c.commit("before")
		leader := c.leader()
		follower := c.others(leader)[0]
		before := leader.machine.Applied()
		release := leader.machine.hold()
		defer release()
		go func() { _, _ = leader.appender.appendEntry(testContext(t), []byte("x")) }()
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
			w.disconnect(old.config.Name, n.config.Name)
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
		m.rounds = newCoalescer(func(context.Context) (confirmation, error) {
			rounds++
			time.Sleep(readIndexWait / 4)
			return confirmation{command: 3, committed: 5}, nil
		})
		defer m.rounds.close()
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

// request is a request to a coalescer after a time, with a timeout.
type request struct{ at, timeout time.Duration }

// requestResult is the result of a request. A counter orders all requests and rounds.
type requestResult struct {
	asked, round uint64 // the counter at the request, and at the start of the round that served it
	err          error
	took         time.Duration
}

// runRequests sends the requests to a coalescer. Its rounds take the given times; further rounds take the last of them.
func runRequests(t *testing.T, requests []request, rounds []time.Duration) (results []requestResult, done int) {
	t.Helper()
	results = make([]requestResult, len(requests))
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var counter uint64
		next := func() uint64 {
			mu.Lock()
			defer mu.Unlock()
			counter++
			return counter
		}
		c := newCoalescer(func(context.Context) (uint64, error) {
			began := next()
			time.Sleep(rounds[min(done, len(rounds)-1)])
			done++
			return began, nil
		})
		var wait sync.WaitGroup
		for i, q := range requests {
			wait.Go(func() {
				time.Sleep(q.at)
				ctx, cancel := context.WithTimeout(t.Context(), q.timeout)
				defer cancel()
				a, began := &results[i], time.Now()
				a.asked = next()
				a.round, a.err = c.ask(ctx)
				a.took = time.Since(began)
			})
		}
		wait.Wait()
		c.close()
	})
	return results, done
}

func TestCoalescerRespondsWithARoundThatStartedAfterTheRequest(t *testing.T) {
	t.Parallel()
	short := rapid.Custom(func(rt *rapid.T) time.Duration {
		return time.Duration(rapid.IntRange(0, 20).Draw(rt, "ms")) * time.Millisecond
	})
	rapid.Check(t, func(rt *rapid.T) {
		requests := rapid.SliceOfN(rapid.Custom(func(rt *rapid.T) request {
			return request{at: short.Draw(rt, "at"), timeout: 1 + short.Draw(rt, "timeout")*5}
		}), 1, 20).Draw(rt, "requests")
		rounds := rapid.SliceOfN(short, 1, 10).Draw(rt, "rounds")
		results, done := runRequests(t, requests, rounds)
		var longest time.Duration
		for _, r := range rounds {
			longest = max(longest, r)
		}
		for i, a := range results {
			switch {
			case a.err == nil && a.round <= a.asked:
				rt.Errorf("request %d, at %d, got the result of a round that started at %d", i, a.asked, a.round)
			case a.err == nil && a.took > 2*longest:
				rt.Errorf("request %d took %v, longer than two rounds", i, a.took)
			case a.err != nil && (!errors.Is(a.err, context.DeadlineExceeded) || a.took != requests[i].timeout):
				rt.Errorf("request %d failed after %v with %v, want a timeout after %v", i, a.took, a.err, requests[i].timeout)
			}
		}
		if done > len(requests) {
			rt.Errorf("%d rounds for %d requests, want at most one for each", done, len(requests))
		}
	})
}

func TestWaitingRequestsShareARound(t *testing.T) {
	t.Parallel()
	requests := []request{{0, time.Hour}}
	for i := range 100 { // all during the first round
		requests = append(requests, request{time.Duration(1+i%9) * time.Millisecond, time.Hour})
	}
	_, done := runRequests(t, requests, []time.Duration{10 * time.Millisecond})
	if done != 2 {
		t.Errorf("%d rounds, not 2", done)
	}
}

func TestCancelledRequestDoesNotCancelItsRound(t *testing.T) {
	t.Parallel()
	requests := []request{{0, time.Millisecond}, {0, time.Hour}, {1, time.Millisecond}, {1, time.Hour}}
	results, _ := runRequests(t, requests, []time.Duration{time.Minute})
	for i, a := range results {
		if cancelled := i%2 == 0; (a.err != nil) != cancelled {
			t.Errorf("request %d: %v, want an error: %t", i, a.err, cancelled)
		}
	}
}

func TestCoalescerSharesErrors(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		failure := errors.New("failure")
		c := newCoalescer(func(context.Context) (uint64, error) { return 0, failure })
		for range 3 { // Each request starts a new round.
			if _, err := c.ask(t.Context()); !errors.Is(err, failure) {
				t.Errorf("got %v, want %v", err, failure)
			}
		}
		c.close()
	})
}

func TestCoalescerClose(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		rounds := 0
		c := newCoalescer(func(ctx context.Context) (uint64, error) {
			rounds++
			<-ctx.Done()
			time.Sleep(time.Second)
			return 0, fmt.Errorf("round %d: %w", rounds, ctx.Err())
		})
		responses := make(chan error, 2)
		for range 2 { // one in the current round, one in the next
			go func() {
				_, err := c.ask(t.Context())
				responses <- err
			}()
			synctest.Wait()
		}
		began := time.Now()
		c.close()
		if took := time.Since(began); took < time.Second {
			t.Errorf("close did not wait for the rounds: %v", took)
		}
		for range 2 {
			if err := <-responses; !errors.Is(err, context.Canceled) {
				t.Errorf("got %v, want context.Canceled", err)
			}
		}
		if _, err := c.ask(t.Context()); !errors.Is(err, errStopping) || !errors.Is(err, fault.ErrNoLeader) {
			t.Errorf("a request after close: %v, want errStopping", err)
		}
		if rounds > 2 {
			t.Errorf("%d rounds, want at most 2", rounds)
		}
		c.close() // must not block
	})
}
