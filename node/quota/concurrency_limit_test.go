package quota

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
)

// occupy has a client begin some work that takes a second each.
func occupy(ctx context.Context, l *ConcurrencyLimit, running *sync.WaitGroup, c Client, count int) {
	for range count {
		running.Go(func() {
			_ = l.Do(ctx, c, 1, 0, func() error {
				time.Sleep(time.Second)
				return nil
			})
		})
	}
	synctest.Wait()
}

func nothing() error { return nil }

func TestLongQueueDoesNotDelayOtherClients(t *testing.T) {
	for busy, want := range map[int]time.Duration{1: 0, 2: time.Second, 4: 2 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			l := NewConcurrencyLimit("test", 2, 4)
			var running sync.WaitGroup
			for n := range busy {
				occupy(t.Context(), l, &running, client(n), 100)
			}
			start := time.Now()
			if err := l.Do(t.Context(), client(-1), 1, time.Minute, nothing); err != nil || time.Since(start) != want {
				t.Errorf("behind %d busy clients: %v after %s, want success after %s", busy, err,
					time.Since(start), want)
			}
			if running.Wait(); len(l.clients) != 0 {
				t.Errorf("the limit remembers %d clients without work", len(l.clients))
			}
		})
	}
}

func TestWaitInTheQueueEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := NewConcurrencyLimit("test", 1, 2)
		var running sync.WaitGroup
		defer running.Wait()
		occupy(t.Context(), l, &running, client(1), 5)
		occupy(t.Context(), l, &running, client(2), 5)
		if err := l.Do(t.Context(), client(1), 1, time.Millisecond, nothing); !errors.Is(err, api.ErrRateLimited) {
			t.Errorf("behind its own work: %v, want ErrRateLimited", err)
		}
		if err := l.Do(t.Context(), client(3), 1, time.Millisecond, nothing); !errors.Is(err, fault.ErrOverloaded) {
			t.Errorf("behind others: %v, want ErrOverloaded", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if err := l.Do(ctx, client(1), 1, time.Hour, nothing); !errors.Is(err, context.DeadlineExceeded) ||
			l.Refusals() != 2 {
			t.Errorf("after the caller has left: %v and %d refusals, want the error of the context and 2", err,
				l.Refusals())
		}
		if err := l.Do(t.Context(), client(3), 1_000, time.Hour, nothing); err != nil {
			t.Errorf("work above the limit of a client: %v, want success", err)
		}
	})
}
