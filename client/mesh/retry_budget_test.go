package mesh

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"
)

func (b *retryBudget) spendAll() (n int) {
	for b.spend() {
		n++
	}
	return n
}

func TestBudgetIsShareOfRecentCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newRetryBudget(Budget{Floor: -1})
		for _, step := range []struct {
			wait           time.Duration
			calls, retries int
		}{
			{0, 100, 20}, {5 * time.Second, 50, 10},
			{5 * time.Second, 0, 0}, // The first 100 calls have left the window, together with their retries.
			{time.Hour, 1, 0},
		} {
			time.Sleep(step.wait)
			for range step.calls {
				b.addCall()
			}
			if n := b.spendAll(); n != step.retries {
				t.Errorf("%d retries for %d more calls, want %d", n, step.calls, step.retries)
			}
		}
	})
}

// TestBudgetFloor: failsafe-go allows a share of the calls in flight, which is 0 if there are few calls (issue #106).
func TestBudgetFloor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newRetryBudget(Budget{})
		b.addCall()
		for range 2 {
			if n := b.spendAll(); n != 10 {
				t.Errorf("%d retries in 10 s, want 10", n)
			}
			time.Sleep(10 * time.Second)
		}
	})
}

func TestBudgetRefund(t *testing.T) {
	b := newRetryBudget(Budget{Floor: 0.1})
	for range 2 {
		if n := b.spendAll(); n != 1 {
			t.Errorf("%d retries, want 1", n)
		}
		b.refund()
	}
}

// TestWindowCounter compares the sum with a list of all counts.
func TestWindowCounter(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		steps := rapid.SliceOf(rapid.IntRange(0, 40)).Draw(rt, "steps") // in tenths of a slot
		synctest.Test(t, func(*testing.T) {
			w := newWindowCounter(10 * time.Second)
			start := time.Now()
			var slots []int // of all counts
			for _, step := range steps {
				time.Sleep(time.Duration(step) * 100 * time.Millisecond)
				w.add(windowCounts{calls: 1, rejected: 2})
				now := int(time.Since(start) / time.Second)
				slots = append(slots, now)
				n := 0
				for _, slot := range slots {
					if now-slot < 10 {
						n++
					}
				}
				w.update(func(got windowCounts) windowCounts {
					if want := (windowCounts{calls: n, rejected: 2 * n}); got != want {
						rt.Errorf("sum %+v, want %+v", got, want)
					}
					return windowCounts{}
				})
			}
		})
	})
}

// dropProbability returns the probability that the throttle drops the next request.
func (t *throttle) dropProbability() float64 {
	for p := 0.0; p < 1; p += 1.0 / 1024 {
		t.random = func() float64 { return p }
		ok := t.admit()
		t.window.add(windowCounts{calls: -1})
		if ok {
			return p
		}
	}
	return 1
}

// TestBudgetLimitsRetries: failsafe-go also canceled running tries when the budget was exhausted (issue #141).
func TestBudgetLimitsRetries(t *testing.T) {
	s := newTestService(t)
	var n counter
	s.serve(n.respond(503))
	s.serve(n.respond(503))
	c := s.client(WithBudget(Budget{Share: 0.2, Floor: -1}), noBreaker)
	for range 50 {
		get(t, c, 503, "503 ")
	}
	if n.Load() != 60 {
		t.Errorf("50 calls made %d tries, want 60", n.Load())
	}
}

func TestRetryWithoutAnInstanceNeedsNoBudget(t *testing.T) {
	s := newTestService(t)
	s.serve(new(counter).respond(503, "Retry-After", "1"))
	tr := s.transport(WithBudget(Budget{Share: -1, Floor: 0.1}))
	get(t, &http.Client{Transport: tr}, 503, "503 ")
	if !tr.service("payments").budget.spend() {
		t.Error("the budget was not refunded")
	}
}
