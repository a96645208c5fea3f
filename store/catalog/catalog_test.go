package catalog_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/store/catalog"
)

// stateAt returns an empty state at an index.
func stateAt(index uint64) *catalog.State {
	txn := catalog.NewState().Txn()
	txn.SetIndex(index)
	return txn.Commit()
}

func TestWaitForIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := catalog.New(stateAt(5))
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		for index, want := range map[uint64]error{0: nil, 4: nil, 5: nil, 6: context.Canceled} {
			if err := c.WaitForIndex(canceled, index); !errors.Is(err, want) {
				t.Errorf("index %d: got %v, want %v", index, err, want)
			}
		}

		began := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if err := c.WaitForIndex(ctx, 6); !errors.Is(err, context.DeadlineExceeded) ||
			time.Since(began) != 5*time.Second {
			t.Errorf("got %v after %v; want DeadlineExceeded after 5s", err, time.Since(began))
		}

		var mu sync.Mutex
		var reached []uint64
		for _, index := range []uint64{17, 13, 19, 11, 15, 13} {
			go func() {
				if c.WaitForIndex(t.Context(), index) != nil {
					return
				}
				mu.Lock()
				defer mu.Unlock()
				reached = append(reached, index)
			}()
		}
		for _, step := range []struct {
			index uint64
			want  []uint64
		}{
			{10, nil}, {11, []uint64{11}}, {12, nil}, {14, []uint64{13, 13}}, {18, []uint64{15, 17}}, {18, nil},
			{19, []uint64{19}},
		} {
			synctest.Wait()
			c.Publish(stateAt(step.index), nil)
			synctest.Wait()
			mu.Lock()
			if slices.Sort(reached); !slices.Equal(reached, step.want) {
				t.Errorf("index %d: waiters for %d returned, want %d", step.index, reached, step.want)
			}
			reached = nil
			mu.Unlock()
		}
	})
}

func TestConcurrentWaitForIndex(t *testing.T) {
	defer goleak.VerifyNone(t)
	const last = 2_000
	c := catalog.New(stateAt(0))
	var wg sync.WaitGroup
	seeds := testutil.NewRand(t)
	for range 16 {
		random := testutil.ForkRand(seeds)
		wg.Go(func() {
			for c.State().Index() < last {
				index := min(last, c.State().Index()+random.Uint64N(20))
				ctx, cancel := context.WithCancel(t.Context())
				if random.IntN(3) == 0 {
					go cancel()
				}
				if err := c.WaitForIndex(ctx, index); err == nil && c.State().Index() < index {
					t.Errorf("index %d was reported at %d", index, c.State().Index())
				}
				cancel()
			}
		})
	}
	for index := range uint64(last) {
		c.Publish(stateAt(index+1), nil)
	}
	wg.Wait()
}

// TestNotificationIsNotMissed publishes at the moment when a goroutine starts to wait. It also checks that the
// goroutine sees the new state.
func TestNotificationIsNotMissed(t *testing.T) {
	rounds := testutil.ShortOr(2_000, 10_000)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for name, wait := range map[string]func(c *catalog.Catalog, sub *catalog.Subscription, index uint64) error{
		"WaitForIndex": func(c *catalog.Catalog, _ *catalog.Subscription, index uint64) error {
			return c.WaitForIndex(ctx, index)
		},
		"Subscribe": func(_ *catalog.Catalog, sub *catalog.Subscription, _ uint64) error {
			select {
			case <-sub.C():
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := catalog.New(stateAt(0))
			sub := c.Subscribe("a")
			for range 1_000 { // They give the goroutine time to look at the State before the publisher is done.
				c.Subscribe("a")
			}
			start := make(chan uint64)
			var wg sync.WaitGroup
			wg.Go(func() {
				for index := range start {
					c.Publish(stateAt(index), []string{"a"})
				}
			})
			for index := range uint64(rounds) {
				start <- index + 1
				if err := wait(c, sub, index+1); err != nil || c.State().Index() != index+1 {
					t.Errorf("round %d: got %v at index %d; want no error at the next index", index, err,
						c.State().Index())
					break
				}
			}
			close(start)
			wg.Wait()
		})
	}
}

func notified(s *catalog.Subscription) bool {
	select {
	case <-s.C():
		return true
	default:
		return false
	}
}

func TestSubscribe(t *testing.T) {
	c := catalog.New(stateAt(0))
	a, ab, all, none := c.Subscribe("a", "a"), c.Subscribe("a", "b"), c.SubscribeAll(), c.Subscribe()
	for n, step := range []struct {
		changed []string
		want    [4]bool // a, ab, all, none
	}{
		{nil, [4]bool{}},
		{[]string{"a"}, [4]bool{true, true, true}},
		{[]string{"b"}, [4]bool{false, true, true}},
		{[]string{"c"}, [4]bool{false, false, true}},
		{[]string{"a", "b", "c"}, [4]bool{true, true, true}},
	} {
		for range 3 { // Several changes cause one notification.
			c.Publish(stateAt(uint64(n)), step.changed)
		}
		if got := [4]bool{notified(a), notified(ab), notified(all), notified(none)}; got != step.want {
			t.Errorf("changed %q: notified %t, want %t", step.changed, got, step.want)
		}
		if notified(a) || notified(ab) || notified(all) {
			t.Errorf("changed %q: notified twice", step.changed)
		}
	}
	ab.Close()
	ab.Close()
	all.Close()
	c.Publish(stateAt(9), []string{"a", "b"})
	if !notified(a) || notified(ab) || notified(all) {
		t.Error("notified the wrong subscriptions after Close")
	}
}

func TestSubscriptionsAndWaitersAreRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := catalog.New(catalog.NewState())
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		for range 10 {
			for _, service := range []string{"a", "b"} {
				context.AfterFunc(ctx, c.Subscribe(service).Close)
			}
			go func() { _ = c.WaitForIndex(ctx, 7) }()
		}
		all, ac := c.SubscribeAll(), c.Subscribe("a", "c", "c")
		synctest.Wait()
		if subscriptions, waiters := c.Len(); subscriptions != 20+3 || waiters != 10 {
			t.Fatalf("got %d subscriptions and %d waiters; want 23 and 10", subscriptions, waiters)
		}
		all.Close()
		ac.Close()
		<-ctx.Done()
		synctest.Wait()
		if subscriptions, waiters := c.Len(); subscriptions != 0 || waiters != 0 {
			t.Errorf("%d subscriptions and %d waiters are left; want none", subscriptions, waiters)
		}
	})
}
