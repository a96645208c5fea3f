package consensus

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/cluster/consensus/workaround"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/testutil/simnet"
)

func TestTransferDoesNotWaitForEntriesThatRaftHasNotAccepted(t *testing.T) {
	t.Parallel()
	withStalledDisk(t, func(t *testing.T, m *appender) {
		const entries = 5
		responses := make(chan error, entries)
		for range entries {
			go func() {
				_, err := m.appendEntry(t.Context(), []byte("x"))
				responses <- err
			}()
		}
		synctest.Wait()
		began := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), drainTimeout)
		defer cancel()
		m.transferLock.lock(ctx)
		if took := time.Since(began); took > enqueueTryTimeout {
			t.Errorf("the transfer waited for %v, want at most %v", took, enqueueTryTimeout)
		}
		m.transferLock.unlock()
		for range entries {
			if err := <-responses; !errors.Is(err, fault.ErrNotLeader) || fault.IsUnknown(err) {
				t.Errorf("an entry failed with %v, want ErrNotLeader with a known outcome", err)
			}
		}
	})
}

func TestTransferWaitsForAnotherTransferUntilItsContextEnds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := &transferrer{transferLock: newTransferLock(), transferring: semaphore.NewWeighted(1)}
		m.transferring.TryAcquire(1) // another transfer
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		began := time.Now()
		if _, err := m.transferLeadership(ctx, nil, ""); !errors.Is(err, fault.ErrTimeout) || time.Since(began) != time.Second {
			t.Errorf("after %v: %v, want ErrTimeout after 1s", time.Since(began), err)
		}
		if !m.transferLock.beginAppend() {
			t.Error("the lock is held")
		}
	})
}

func TestTransferLockWaitsForEntriesInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newTransferLock()
		if !g.beginAppend() {
			t.Fatal("the lock is held at the start")
		}
		go func() {
			time.Sleep(time.Second)
			if g.beginAppend() {
				t.Error("an entry entered while the lock was held")
			}
			g.endAppend()
		}()
		began := time.Now()
		g.lock(t.Context())
		if waited := time.Since(began); waited != time.Second {
			t.Errorf("it waited %s for the entry inside, want 1s", waited)
		}
		g.unlock()
		if !g.beginAppend() {
			t.Error("the lock is still held")
		}
	})
}

func TestTransferLockStopsWaitingWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newTransferLock()
		g.beginAppend()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		g.lock(ctx)
		g.unlock()
		g.endAppend()
		g.lock(t.Context())
	})
}

func TestStepDown(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		old := c.leader()
		term := old.Term()
		old.StepDown(testContext(t))
		if old.IsLeader() {
			t.Error("the node is still the leader")
		}
		old.stop()
		leader := c.leaderOf(c.others(old)...)
		if leader.Term() != term+1 {
			t.Errorf("the term is %d, and was %d, want one more", leader.Term(), term)
		}
		for _, n := range c.others(old) {
			if waited := n.logs.lines("heartbeat timeout reached"); len(waited) > 1 { // The first one is from the start.
				t.Errorf("%s waited for the heartbeat timeout: %v", n.config.Name, waited)
			}
		}
		c.commitOn(c.others(old), "after")
	})
}

func TestTransferLeadership(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		c.add("copy", func(c *Config) { c.NonVoter = true }).start().waitForCluster()
		old := c.leader()
		c.waitForServers(c.nodes, "n1:voter", "n2:voter", "n3:voter", "copy:nonvoter")
		follower := slices.DeleteFunc(c.others(old), func(n *testNode) bool { return n.config.NonVoter })[0]

		name := follower.config.Name
		if leader, err := follower.TransferLeadership(testContext(t), name); err != nil || leader != name {
			t.Fatalf("the leader is %q, error %v, want %s", leader, err, name)
		}
		if leader := c.leader(); leader != follower {
			t.Fatalf("the leader is %s, want %s", leader.config.Name, name)
		}
		if leader, err := old.TransferLeadership(testContext(t), follower.RaftID()); err != nil || leader != follower.config.Name {
			t.Errorf("to the current leader: %q, error %v, want %s", leader, err, name)
		}
		if leader, err := old.TransferLeadership(testContext(t), ""); err != nil || leader == follower.config.Name {
			t.Errorf("to any voter: %q, error %v, want another than %s", leader, err, name)
		}
		_, err := old.TransferLeadership(testContext(t), "unknown")
		if !errors.Is(err, fault.ErrNodeNotFound) || fault.IsUnknown(err) {
			t.Errorf("to an unknown node: %v, want ErrNodeNotFound", err)
		}
		if _, err := old.TransferLeadership(testContext(t), "copy"); !errors.Is(err, fault.ErrConflict) {
			t.Errorf("to a read replica: %v, want ErrConflict", err)
		}
	})
}

func TestOnlyVoterCannotBeReplaced(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1)
		if _, err := c.leader().TransferLeadership(testContext(t), ""); !errors.Is(err, fault.ErrConflict) {
			t.Errorf("error %v, want ErrConflict", err)
		}
		if _, err := c.leader().RemoveNode(testContext(t), "n1", true, ""); !errors.Is(err, fault.ErrConflict) {
			t.Errorf("the only voter was removed: %v, want ErrConflict", err)
		}
	})
}

// With the transfers of hashicorp/raft, this leader would refuse all writes in its next term.
func TestFailedTransfersDoNotBlockALaterLeadership(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		leader := c.leader()
		frozen, other := c.others(leader)[0], c.others(leader)[1]
		heal := w.memory.Cut(frozen.host, leader.host)
		leader.commit("the frozen node does not confirm this")
		for range 2 {
			if err := leader.transferToVoter(testContext(t), frozen.RaftID(), ""); !errors.Is(err, fault.ErrConflict) {
				t.Fatalf("a transfer to a node that does not respond: %v, want ErrConflict", err)
			}
		}
		leader.commit("writes continue")
		healOther := w.memory.Cut(other.host, leader.host)
		time.Sleep(2 * workaround.LeaderLeaseTimeout) // The leader steps down.
		heal()
		healOther()
		time.Sleep(time.Minute)
		if _, err := other.TransferLeadership(testContext(t), leader.config.Name); err != nil {
			t.Fatal(err)
		}
		c.leader().commit("in a later term")
	})
}

func TestTransferWaitsUntilTheNextLeaderHasTheLog(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		leader := c.leader()
		next, term := c.others(leader)[0], leader.Term()
		slow := simnet.Normal()
		slow.BytesPerSecond = 1 << 20
		w.memory.SetQuality(leader.host, next.host, slow)
		leader.commit(strings.Repeat(padding, 200<<10))
		if err := leader.transferToVoter(testContext(t), next.RaftID(), ""); err != nil || next.Term() != term+1 {
			t.Errorf("error %v and term %d, want a transfer with term %d", err, next.Term(), term+1)
		}
	})
}
