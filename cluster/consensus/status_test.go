package consensus

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api/fault"
)

func TestWriteErrorNamesTheNodesThatDoNotRespond(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		leader := c.leader()
		stopped, left := c.others(leader)[0], c.others(leader)[1]
		for _, n := range c.nodes {
			if err := n.WriteError(); err != nil {
				t.Errorf("%s: %v", n.config.Name, err)
			}
		}
		stopped.stop()
		leader.stop()
		left.waitForError(left.WriteError, "1 of 3 voters seen",
			"no response from "+min(leader.config.Name, stopped.config.Name),
			max(leader.config.Name, stopped.config.Name)+" (", "2 voters")
		want := left.WriteError().Error()
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		_, err := left.Propose(ctx, EncodedCommand{Data: []byte("x"), Version: 1})
		if !errors.Is(err, fault.ErrTimeout) || !strings.Contains(err.Error(), want) {
			t.Errorf("a write fails with %v, want %s", err, want)
		}
	})
}

// The disks of the majority hang. Raft's heartbeats go on, so the leader stays the leader.
func TestWriteErrorReportsThatNoWriteIsStored(t *testing.T) {
	t.Parallel()
	log := &batchLog{delay: time.Minute}
	batching(t, log, func(t *testing.T, b *batcher) {
		m := bareNode()
		m.entries = b
		done := make(chan struct{})
		go func() {
			_, _ = b.propose(t.Context(), EncodedCommand{Data: []byte("x"), Version: 1})
			close(done)
		}()
		time.Sleep(maxEntryWait)
		if err := m.leaderWriteError(); err != nil {
			t.Errorf("after %s: %v", maxEntryWait, err)
		}
		time.Sleep(time.Second)
		if err := m.leaderWriteError(); !errors.Is(err, fault.ErrTimeout) || !strings.Contains(err.Error(), "disks") {
			t.Errorf("a write is not stored for more than %s: %v", maxEntryWait, err)
		}
		<-done
		synctest.Wait() // A batch ends just after its callers have got their results.
		if err := m.leaderWriteError(); err != nil {
			t.Errorf("after the write: %v", err)
		}
	})
}

func TestNodeThatDoesNotApplyTheLogIsNotCurrent(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		_, leader, followers := w.settledCluster(3)
		defer followers[0].machine.Hold()()
		leader.commit("one entry")
		time.Sleep(maxLag + time.Second)
		if stuck, other := followers[0].Status().Current, followers[1].Status().Current; stuck || !other {
			t.Errorf("current: the stuck node %t, the other %t, want only the other", stuck, other)
		}
	})
}

func TestIdleNodeNoticesASlowOrHangingDisk(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		milliseconds []time.Duration // of the syncs, repeated
		wantProblem  bool
	}{
		{[]time.Duration{100}, false},
		{[]time.Duration{3000, 1, 1, 1}, false},
		{[]time.Duration{1000}, true},
		{[]time.Duration{200, 600, 600}, true},
		{[]time.Duration{120_000}, true},
	} {
		simulate(t, func(t *testing.T, w *testNetwork) {
			syncs := -1
			next := func() time.Duration {
				syncs++
				return test.milliseconds[syncs%len(test.milliseconds)] * time.Millisecond
			}
			n := w.startCluster(1, func(c *testConfig) { c.syncTime = next }).leader()
			time.Sleep(diskProbeInterval + 10*time.Second)
			for range 60 {
				if time.Sleep(time.Second); (n.Problem() != nil) != test.wantProblem {
					t.Fatalf("syncs take %d ms, and the problem is %v, want one: %t", test.milliseconds, n.Problem(),
						test.wantProblem)
				}
			}
		})
	}
}
