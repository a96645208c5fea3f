package consensus

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/clustertest"
)

func TestProposeOnAnyNode(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		c.leader()
		for _, n := range c.nodes {
			name := n.config.Name
			if result, err := n.Propose(testContext(t), commandOf(name)); err != nil || result != "applied "+name {
				t.Errorf("on %s: result %v, error %v, want the command applied", name, result, err)
			}
		}
		follower := c.others(c.leader())[0]
		if _, err := follower.Propose(testContext(t), EncodedCommand{Version: 1}); err == nil || fault.IsUnknown(err) {
			t.Errorf("an invalid command from another node: error %v, want an error with a known outcome", err)
		}
		if _, err := follower.ProposeAsLeader(testContext(t), commandOf("x")); !errors.Is(err, fault.ErrNotLeader) {
			t.Errorf("a follower proposed as the leader: error %v, want ErrNotLeader", err)
		}
		if !bytes.Contains([]byte(strings.Join(c.leader().machine.Entries(), ",")), []byte(clustertest.CommandPrefix)) {
			t.Error("the log has no commands")
		}
	})
}

func TestOutcomeOfRaftErrors(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		from    error
		is      error
		unknown bool
	}{
		{raft.ErrNotLeader, fault.ErrNotLeader, false},
		{raft.ErrEnqueueTimeout, fault.ErrOverloaded, false},
		{raft.ErrLeadershipLost, fault.ErrNoLeader, true},
		{raft.ErrRaftShutdown, fault.ErrNoLeader, true},
		{errors.New("input/output error"), fault.ErrNoLeader, true},
		{fmt.Errorf("wrapped: %w", raft.ErrNotLeader), fault.ErrNotLeader, false},
	} {
		if err := appendError(c.from); !errors.Is(err, c.is) || fault.IsUnknown(err) != c.unknown {
			t.Errorf("%v becomes %v, unknown %v, want %v, %t", c.from, err, fault.IsUnknown(err), c.is, c.unknown)
		}
	}
}

func TestOnlyTheLeaderAppendsEntries(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(2)
		leader := c.leader()
		_, err := c.others(leader)[0].appendEntry(testContext(t), []byte("x"))
		if !errors.Is(err, fault.ErrNotLeader) || fault.IsUnknown(err) {
			t.Errorf("a follower: %v, want ErrNotLeader with a known outcome", err)
		}
		if index := c.commit("x"); index == 0 {
			t.Error("the response of the state machine is missing")
		}
	})
}

func TestEntryWithoutAQuorumHasAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(2)
		leader := c.leader()
		w.Disconnect("n1", "n2")
		if _, err := leader.appendEntry(testContext(t), []byte("x")); !fault.IsUnknown(err) &&
			!errors.Is(err, fault.ErrNotLeader) {
			t.Errorf("got %v, want an unknown outcome or ErrNotLeader", err)
		}
	})
}

func TestAppendEntryEndsWithItsContext(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		n := w.startCluster(1).leader()
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := n.appendEntry(ended, []byte("never proposed")); !errors.Is(err, fault.ErrTimeout) ||
			fault.IsUnknown(err) {
			t.Errorf("before the entry was proposed: %v", err)
		}

		release := n.machine.Hold()
		defer release()
		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			<-n.machine.Held
			cancel()
		}()
		if _, err := n.appendEntry(ctx, []byte("in flight")); !errors.Is(err, fault.ErrTimeout) ||
			!fault.IsUnknown(err) {
			t.Errorf("while the entry is replicated: %v, want ErrTimeout with an unknown outcome", err)
		}
	})
}

// After a shutdown, Raft leaves the futures of some committed entries without a result. Their callers and the stop must
// not wait for them. Goroutines stay behind for these futures, which synctest does not allow.
func TestCloseEndsPendingEntries(t *testing.T) {
	t.Parallel()
	w := loopback(t)
	const entries = 16
	n := w.startCluster(1).nodes[0]
	release := n.machine.Hold()
	results := make(chan error, entries)
	before := n.raft.LastIndex()
	for i := range uint64(entries) { // one by one, so that Raft does not batch them
		go func() {
			_, err := n.appendEntry(context.Background(), []byte("x"))
			results <- err
		}()
		testutil.Eventually(t, testTimeout, func() error {
			if at := n.raft.AppliedIndex(); at <= before+i { // passed to the state machine
				return fmt.Errorf("the applied index is %d", at)
			}
			return nil
		})
	}
	var waiting sync.WaitGroup
	waiting.Go(func() { _ = n.await(context.Background(), n.raft.Barrier(0)) })
	stopped := make(chan struct{})
	go func() {
		n.stop()
		waiting.Wait()
		close(stopped)
	}()
	testutil.Eventually(t, testTimeout, func() error {
		if n.raft.State() != raft.Shutdown {
			return errors.New("Raft is not shut down yet")
		}
		return nil
	})
	release()
	timeout := time.After(testTimeout)
	lost := 0
	for range entries {
		select {
		case err := <-results:
			if err != nil && !fault.IsUnknown(err) {
				t.Errorf("a pending entry failed with %v, want an unknown outcome", err)
			}
			if err != nil {
				lost++
			}
		case <-timeout:
			t.Fatal("an entry waits forever")
		}
	}
	select {
	case <-stopped:
	case <-timeout:
		t.Fatal("the stop blocks")
	}
	t.Logf("of %d entries, %d have an unknown outcome", entries, lost)
}

// slowLog is a log store whose disk can be blocked.
type slowLog struct {
	raft.LogStore
	disk chan struct{} // has a value while the disk is in use; synctest does not support a mutex here
}

func (l *slowLog) StoreLogs(entries []*raft.Log) error {
	l.disk <- struct{}{}
	defer func() { <-l.disk }()
	return l.LogStore.StoreLogs(entries)
}

// withStalledDisk calls f with a leader whose disk is blocked by an entry, so that Raft accepts no further ones.
func withStalledDisk(t *testing.T, f func(t *testing.T, m *Node)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		log := &slowLog{disk: make(chan struct{}, 1)}
		m := bareNode()
		rafts, _ := startRaftsWith(t, 1, func(inner raft.LogStore) raft.LogStore {
			log.LogStore = inner
			return log
		})
		m.raft = rafts[0]
		time.Sleep(time.Minute)
		log.disk <- struct{}{}
		gone, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, err := m.appendEntry(gone, []byte("first")); !fault.IsUnknown(err) {
			t.Fatalf("the disk is not blocked: %v", err)
		}
		f(t, m)
		<-log.disk
		synctest.Wait() // Raft must apply the first entry before the shutdown, or a goroutine stays; see [Node.await].
		if err := m.raft.Shutdown().Error(); err != nil {
			t.Error(err)
		}
	})
}

func TestEntryThatRaftDoesNotAcceptIsNotInTheLog(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		timeout time.Duration
		err     error
		took    time.Duration
	}{
		"short":  {enqueueTryTimeout / 2, fault.ErrTimeout, enqueueTryTimeout},
		"medium": {3*enqueueTryTimeout + enqueueTryTimeout/2, fault.ErrTimeout, 4 * enqueueTryTimeout},
		"long":   {time.Hour, fault.ErrOverloaded, enqueueTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withStalledDisk(t, func(t *testing.T, m *Node) {
				ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
				defer cancel()
				began := time.Now()
				_, err := m.appendEntry(ctx, []byte("x"))
				if !errors.Is(err, c.err) || fault.IsUnknown(err) {
					t.Errorf("error %v, want %v with a known outcome", err, c.err)
				}
				if took := time.Since(began); took != c.took {
					t.Errorf("it took %v, want %v", took, c.took)
				}
			})
		})
	}
}
