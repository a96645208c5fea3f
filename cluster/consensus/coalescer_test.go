package consensus

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/api/fault"
)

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
				rt.Errorf("request %d failed after %v with %v, want a timeout after %v", i, a.took, a.err,
					requests[i].timeout)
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
