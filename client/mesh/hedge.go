package mesh

import (
	"cmp"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/lb"
)

// Hedging sends a call to another instance if the first one is slow, and uses the first response. Only calls that may
// be sent more than once are hedged, and only if they have no trailer, and their body is empty or has GetBody. The budget
// limits the additional tries.
type Hedging struct {
	// After is the time to wait for a response before each additional try.
	After time.Duration

	// Percentile, from 0 to below 1, uses this percentile of the latest response times instead, but at least After.
	// Calls are not hedged until some response times are known.
	Percentile float64

	// Max is the number of additional tries. The default is 1.
	Max int
}

// delay returns the time before the next try. It returns false if the time is not known yet.
func (h *Hedging) delay(l *latencies) (time.Duration, bool) {
	if l == nil {
		return max(h.After, 1), true
	}
	d := time.Duration(l.value.Load())
	return max(d, h.After), d > 0
}

// hedge starts tries until one of them has a response that needs no retry, and cancels the others. It starts another try
// after the delay of [Hedging], and when a try has used its share of the deadline. That try continues, because the request
// may take as long on every instance.
func (c *call) hedge() result {
	results := make(chan result)
	var tries []*try
	start := func(pick func() (lb.Call, error)) error {
		t, err := c.startTry(pick)
		if err == nil {
			tries = append(tries, t)
			go func() { results <- t.send() }()
		}
		return err
	}
	if err := start(c.pick); err != nil {
		return result{err: err}
	}
	running := 1
	startAnother := func() bool {
		if c.ctx.Err() != nil || !c.spendBudget() {
			return false
		}
		if start(c.pickUntried) != nil {
			c.service.budget.refund()
			return false
		}
		running++
		return true
	}
	var next <-chan time.Time
	if c.hedging != nil {
		if d, ok := c.hedging.delay(c.service.latencies); ok {
			next = time.Tick(d)
		}
	}
	share := c.share()
	shareUsed := after(share)
	var last result
	for running > 0 {
		select {
		case r := <-results:
			running--
			if r.err == nil && r.response.StatusCode == http.StatusConflict && running > 0 && r.try != tries[0] {
				// Servers respond like this while they work on an earlier try with the same idempotency key. Wait for that try.
				r.try.bufferBody(r.response)
				shareUsed = nil
			} else if r.err == nil && !isRetryable(r.response) {
				last.discard()
				cancelOthers(tries, r.try, running, results)
				return r
			}
			if r.response != nil || last.response == nil {
				last.discard()
				last = r
			}
			next = nil // The service fails rather than being slow. Retries handle that.
		case <-next:
			if len(tries) > cmp.Or(c.hedging.Max, 1) || !startAnother() {
				next = nil
			}
		case <-shareUsed:
			latest := tries[len(tries)-1]
			if left := share - latest.timer.waited(); left > 0 { // An upload that makes progress does not hang.
				shareUsed = after(left)
			} else if startAnother() {
				latest.overdue = true
				c.retries++
				share = c.share()
				shareUsed = after(share)
			}
		}
	}
	return last
}

// after is like [time.After], but 0 means never.
func after(d time.Duration) <-chan time.Time {
	if d == 0 {
		return nil
	}
	return time.After(d)
}

// cancelOthers cancels the tries that have lost. A try counts against its instance only if it has used its share of the
// deadline and the winner has not.
func cancelOthers(tries []*try, winner *try, running int, results <-chan result) {
	for _, t := range tries {
		switch {
		case t == winner:
		case t.overdue && !winner.overdue:
			t.cancel(errTryTimeout)
		default:
			t.lost.Store(true)
			t.cancel(errHedgeLost)
		}
	}
	if running > 0 {
		go func() {
			for range running {
				r := <-results
				r.discard()
			}
		}()
	}
}

const (
	latencyWindow = 256 // response times in the window
	latencyUpdate = 32  // responses between two updates of the percentile
)

// latencies computes a percentile of the latest response times. It is safe for concurrent use.
type latencies struct {
	percentile float64
	value      atomic.Int64 // the percentile; 0 if there are not enough response times yet

	mu     sync.Mutex
	window [latencyWindow]time.Duration
	count  int
}

func (l *latencies) add(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.window[l.count%latencyWindow] = d
	if l.count++; l.count%latencyUpdate != 0 {
		return
	}
	sorted := slices.Clone(l.window[:min(l.count, latencyWindow)])
	slices.Sort(sorted)
	l.value.Store(int64(sorted[int(l.percentile*float64(len(sorted)))]))
}
