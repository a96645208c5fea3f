package consensus

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api/fault"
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
