package mesh

import (
	"cmp"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/window"
)

// Budget is a retry budget. It limits retries and hedged requests so that they do not overload a
// service that is already struggling.
//
// The budget is measured over a 10-second window. By default, it allows one retry for every five
// calls, plus one retry per second. For example, a window with 100 calls allows 20 + 10 = 30
// retries.
type Budget struct {
	Share float64 // allowed ratio of retries to calls; defaults to 0.2, and a negative value means 0
	Floor float64 // additional retries allowed per second; defaults to 1, and a negative value means 0
}

// retryBudget is the state of a [Budget]. It is safe for concurrent use.
type retryBudget struct {
	share, base float64
	start       time.Time

	mu             sync.Mutex
	calls, retries window.Counter
}

func newRetryBudget(b Budget) *retryBudget {
	const span = 10 * time.Second
	return &retryBudget{
		share: max(0, cmp.Or(b.Share, 0.2)),
		base:  max(0, cmp.Or(b.Floor, 1)) * span.Seconds(),
		start: time.Now(), calls: window.New(span), retries: window.New(span),
	}
}

func (b *retryBudget) addCall() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.calls.Add(time.Since(b.start), 1)
}

// spend takes a retry or hedge from the budget. It returns false if the budget is exhausted.
func (b *retryBudget) spend() bool {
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

// refund returns a retry or hedge that was not sent.
func (b *retryBudget) refund() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.retries.Add(time.Since(b.start), -1)
}
