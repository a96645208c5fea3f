package mesh

import (
	"cmp"
	"math"
	"sync"
	"time"
)

// Budget limits the retries and hedges of a service, so that they do not overload a service that has problems. In each
// Window, it allows Share of the number of calls plus Floor for each second.
type Budget struct {
	Share  float64       // default: 0.2; a negative value means 0
	Floor  float64       // default: 1; a negative value means 0
	Window time.Duration // default: 10 s
}

// retryBudget is the state of a [Budget]. It is safe for concurrent use.
type retryBudget struct {
	share, base float64
	window      *windowCounter
}

func newRetryBudget(b Budget) *retryBudget {
	window := cmp.Or(max(0, b.Window), 10*time.Second)
	return &retryBudget{
		share:  max(0, cmp.Or(b.Share, 0.2)),
		base:   max(0, cmp.Or(b.Floor, 1)) * window.Seconds(),
		window: newWindowCounter(window),
	}
}

func (b *retryBudget) addCall() { b.window.add(windowCounts{calls: 1}) }

// spend takes a retry or hedge from the budget. It returns false if the budget is exhausted.
func (b *retryBudget) spend() (ok bool) {
	const rounding = 1e-9 // so that a fifth of five calls allows one retry
	b.window.update(func(c windowCounts) windowCounts {
		if ok = float64(c.retries+1) <= math.Floor(b.base+b.share*float64(c.calls)+rounding); ok {
			return windowCounts{retries: 1}
		}
		return windowCounts{}
	})
	return ok
}

// refund returns a retry or hedge that was not sent.
func (b *retryBudget) refund() { b.window.add(windowCounts{retries: -1}) }

const windowSlots = 10

// windowCounts are the counts of a [windowCounter]. Each user needs only some of them.
type windowCounts struct{ calls, retries, accepted, rejected int }

func (c *windowCounts) add(d windowCounts, sign int) {
	c.calls += sign * d.calls
	c.retries += sign * d.retries
	c.accepted += sign * d.accepted
	c.rejected += sign * d.rejected
}

// windowCounter adds up counts in a sliding time window. It is safe for concurrent use.
type windowCounter struct {
	slotTime time.Duration
	start    time.Time

	mu      sync.Mutex
	slots   [windowSlots]windowCounts
	sum     windowCounts
	current int64 // number of the current slot since start
}

func newWindowCounter(window time.Duration) *windowCounter {
	return &windowCounter{slotTime: max(window/windowSlots, 1), start: time.Now()}
}

func (w *windowCounter) add(c windowCounts) {
	w.update(func(windowCounts) windowCounts { return c })
}

// update calls f with the current sum and adds the result, as one atomic operation.
func (w *windowCounter) update(f func(sum windowCounts) windowCounts) {
	slot := int64(time.Since(w.start) / w.slotTime)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.current = max(w.current, slot-windowSlots) // Clearing each slot once is enough.
	for w.current < slot {
		w.current++
		oldest := &w.slots[w.current%windowSlots]
		w.sum.add(*oldest, -1)
		*oldest = windowCounts{}
	}
	c := f(w.sum)
	w.slots[w.current%windowSlots].add(c, 1)
	w.sum.add(c, 1)
}
