package lb_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/testutil/sourcetest"
	"github.com/musterhq/muster/lb"
)

func TestOpenBreakerIsAvoidedAndHalfOpenBreakerProbed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, strategy := range lb.Strategies() {
			s := newService(t, strategy, instances(6),
				lb.WithBreaker(breaker.Config{ConsecutiveFailures: 3, OpenFor: time.Minute}))
			for failures := 0; failures < 3; {
				call := acquire(t, s)
				time.Sleep(10 * time.Millisecond)
				if call.Instance().ID == "i0002" {
					failures++
					call.Done(lb.Outcome{Err: errDown})
				} else {
					call.Done(lb.Outcome{})
				}
				if strategy == "adaptive" {
					time.Sleep(time.Second)
				}
			}
			synctest.Wait()
			if n, state := countCalls(t, s, 1000)["i0002"], endpoints(s)["i0002"].State; n != 0 || state != lb.Open {
				t.Errorf("%s: %d calls in state %q, want 0 and open", strategy, n, state)
			}
			time.Sleep(time.Minute)
			synctest.Wait()
			probe := acquire(t, s)
			if probe.Instance().ID != "i0002" {
				t.Errorf("%s: the half-open breaker was not probed first", strategy)
			}
			if n := countCalls(t, s, 100)["i0002"]; n != 0 {
				t.Errorf("%s: %d calls during the probe, want 0", strategy, n)
			}
			probe.Done(lb.Outcome{})
			synctest.Wait()
			if state := endpoints(s)["i0002"].State; state != lb.Ready {
				t.Errorf("%s: state %q after the probe, want %v", strategy, state, lb.Ready)
			}
		}
	})
}

// TestProbeThatNeverEnds: the instance must be probed again after some time.
func TestProbeThatNeverEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "adaptive", instances(3),
			lb.WithBreaker(breaker.Config{ConsecutiveFailures: 1, OpenFor: time.Minute}))
		first := acquire(t, s)
		id := first.Instance().ID
		first.Done(lb.Outcome{Err: errDown})
		synctest.Wait()
		time.Sleep(time.Minute)
		synctest.Wait()
		if probe := acquire(t, s); probe.Instance().ID != id {
			t.Fatal("the instance was not probed")
		}
		for range 60 {
			time.Sleep(time.Minute)
			synctest.Wait()
			if countCalls(t, s, 100)[id] > 0 {
				return
			}
		}
		t.Error("the instance was not used again within an hour")
	})
}

func TestAllBreakersOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBalancer(t, "adaptive", sourcetest.Fixed(instances(3)),
			lb.WithBreaker(breaker.Config{ConsecutiveFailures: 1, OpenFor: time.Minute}))
		s := b.Service("payments")
		for range 3 {
			call := acquire(t, s)
			call.Done(lb.Outcome{Err: errDown})
		}
		for range 2 {
			_, err := s.Acquire(t.Context(), lb.Query{})
			open, ok := errors.AsType[*breaker.OpenError](err)
			if !errors.Is(err, breaker.ErrOpen) || !ok || open.RetryAfter() != time.Minute {
				t.Errorf("Acquire: %v, want ErrOpen for a minute", err)
			}
			synctest.Wait()
		}
		if _, err := b.SelectInstance(t.Context(), "payments"); !errors.Is(err, breaker.ErrOpen) {
			t.Errorf("SelectInstance: %v, want %v", err, breaker.ErrOpen)
		}
	})
}
