package mesh

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"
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
