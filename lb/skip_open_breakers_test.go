package lb_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/testutil/sourcetest"
	"github.com/musterhq/muster/lb"
)

// awaitCallTo returns the next call that goes to an instance. The calls before it succeed.
func awaitCallTo(t *testing.T, s *lb.Service, id string) lb.Call {
	t.Helper()
	for range 1000 {
		call := acquire(t, s)
		if call.Instance().ID == id {
			return call
		}
		call.Done(lb.Outcome{})
	}
	t.Fatalf("%s has got none of 1,000 calls", id)
	return lb.Call{}
}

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
			synctest.Sleep(time.Minute)
			probe := awaitCallTo(t, s, "i0002")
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
		synctest.Sleep(time.Minute)
		awaitCallTo(t, s, id)
		for range 60 {
			synctest.Sleep(time.Minute)
			if countCalls(t, s, 100)[id] > 0 {
				return
			}
		}
		t.Error("the instance was not used again within an hour")
	})
}

// If calls are rare, the breaker is half-open at each of them.
func TestProbesDoNotExceedTheShareOfRoundRobin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "round-robin", instances(4), lb.WithBreaker(breaker.DefaultConfig()))
		failCalls(t, s, "i0000", 10)
		failed := 0
		for range 400 {
			time.Sleep(time.Minute)
			failed += callWithBadInstance(t, s, 1, "i0000", lb.Outcome{Err: errDown})
		}
		if failed < 50 || failed > 150 {
			t.Errorf("%d of 400 calls were probes, want about 100", failed)
		}
	})
}

func TestSelectInstanceIgnoresBreakersIfAllAreOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBalancer(t, "round-robin", sourcetest.Fixed(instances(3)),
			lb.WithBreaker(breaker.Config{ConsecutiveFailures: 1, OpenFor: time.Minute}))
		for _, i := range instances(3) {
			failCalls(t, b.Service("payments"), i.ID, 1)
		}
		if _, err := b.SelectInstance(t.Context(), "payments"); err != nil {
			t.Error(err)
		}
	})
}
