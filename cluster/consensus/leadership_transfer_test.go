package consensus

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/consensus/workaround"
	"github.com/musterhq/muster/internal/testutil/clustertest"
	"github.com/musterhq/muster/internal/testutil/simnet"
)

func TestTransferDoesNotWaitForEntriesThatRaftHasNotAccepted(t *testing.T) {
	t.Parallel()
	withStalledDisk(t, func(t *testing.T, m *Node) {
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
		m.transfers.lock.lock(ctx)
		if took := time.Since(began); took > enqueueTryTimeout {
			t.Errorf("the transfer waited for %v, want at most %v", took, enqueueTryTimeout)
		}
		m.transfers.lock.unlock()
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
		m := bareNode()
		m.transfers.running.TryAcquire(1) // another transfer
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		began := time.Now()
		if _, err := m.transferLeadership(ctx, nil, ""); !errors.Is(err, fault.ErrTimeout) ||
			time.Since(began) != time.Second {
			t.Errorf("after %v: %v, want ErrTimeout after 1s", time.Since(began), err)
		}
		if !m.transfers.lock.beginAppend() {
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

// With the transfers of hashicorp/raft, this leader would refuse all writes in its next term.
func TestFailedTransfersDoNotBlockALaterLeadership(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		leader := c.leader()
		frozen, other := c.others(leader)[0], c.others(leader)[1]
		heal := w.Cut(frozen.host, leader.host)
		leader.commit("the frozen node does not confirm this")
		for range 2 {
			if err := leader.transferToVoter(testContext(t), frozen.RaftID(), ""); !errors.Is(err, fault.ErrConflict) {
				t.Fatalf("a transfer to a node that does not respond: %v, want ErrConflict", err)
			}
		}
		leader.commit("writes continue")
		healOther := w.Cut(other.host, leader.host)
		time.Sleep(2 * workaround.LeaderLeaseTimeout) // The leader steps down.
		heal()
		healOther()
		time.Sleep(time.Minute)
		if _, err := other.RequestTransfer(testContext(t), leader.RaftID()); err != nil {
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
		w.SetQuality(leader.host, next.host, slow)
		leader.commit(strings.Repeat(clustertest.Padding, 200<<10))
		if err := leader.transferToVoter(testContext(t), next.RaftID(), ""); err != nil || next.Term() != term+1 {
			t.Errorf("error %v and term %d, want a transfer with term %d", err, next.Term(), term+1)
		}
	})
}
