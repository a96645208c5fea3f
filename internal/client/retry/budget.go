package retry

import (
	"cmp"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/window"
)

// Budget limits the retries to a service to a share of its recent calls. It is safe for concurrent
// use.
type Budget struct {
	share, base float64
	start       time.Time

	mu             sync.Mutex
	calls, retries window.Counter
}

// NewBudget returns a budget. The arguments are the fields of mesh.Budget, so 0 is the default.
func NewBudget(share, floor float64) *Budget {
	const span = 10 * time.Second
	return &Budget{
		share: max(0, cmp.Or(share, 0.2)),
		base:  max(0, cmp.Or(floor, 1)) * span.Seconds(),
		start: time.Now(), calls: window.New(span), retries: window.New(span),
	}
}

// AddCall counts a call.
func (b *Budget) AddCall() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.calls.Add(time.Since(b.start), 1)
}

// Spend takes a retry or hedge from the budget. It returns false if the budget is exhausted.
func (b *Budget) Spend() bool {
	const rounding = 1e-9 // so that a fifth of five calls allows one retry
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Since(b.start)
	if float64(b.retries.Sum(now)+1) > b.base+b.share*float64(b.calls.Sum(now))+rounding {
		return false
	}
	b.retries.Add(now, 1)
	return true
}

// Refund returns a retry or hedge that was not sent.
func (b *Budget) Refund() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.retries.Add(time.Since(b.start), -1)
}
