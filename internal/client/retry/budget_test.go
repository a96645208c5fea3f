package retry

import (
	"testing"
	"testing/synctest"
	"time"
)

func (b *Budget) spendAll() (n int) {
	for b.Spend() {
		n++
	}
	return n
}

func TestBudgetIsShareOfRecentCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewBudget(0, -1)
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
				b.AddCall()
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
		b := NewBudget(0, 0)
		b.AddCall()
		for range 2 {
			if n := b.spendAll(); n != 10 {
				t.Errorf("%d retries in 10 s, want 10", n)
			}
			time.Sleep(10 * time.Second)
		}
	})
}

func TestBudgetRefund(t *testing.T) {
	b := NewBudget(0, 0.1)
	for range 2 {
		if n := b.spendAll(); n != 1 {
			t.Errorf("%d retries, want 1", n)
		}
		b.Refund()
	}
}
