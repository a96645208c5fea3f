package mesh

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Hedging sends a call to another instance if the first one is slow, and uses the first response with a status below 400.
// Only calls that may be sent more than once are hedged, and only if they have no trailer, and their body is empty or has
// GetBody. The budget limits the additional tries.
type Hedging struct {
	// After is the time to wait for a response before each additional try.
	After time.Duration

	// Percentile, from 0 to below 1, uses this percentile of the latest response times instead, but at least After.
	// Calls are not hedged until some response times are known.
	Percentile float64

	// Max is the number of additional tries. The default is 1.
	Max int
}

// delay returns the time before the next try. It returns never if the time is not known yet.
func (h *Hedging) delay(l *latencies) time.Duration {
	if l == nil {
		return h.After
	}
	return max(cmp.Or(time.Duration(l.value.Load()), never), h.After)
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

// A try is slow if it has used half of the time until the deadline of its call, or has reached one of these limits.
const (
	slowConnection = time.Second
	slowResponse   = 15 * time.Second
)

// minSlowResponse is the shortest time after which a response is slow. A shorter delay is no sign that an instance hangs.
const minSlowResponse = 50 * time.Millisecond

// never is a delay that does not end.
const never = time.Duration(1<<63 - 1)

// slowAfter returns the time after which a try that began at start is slow.
func slowAfter(ctx context.Context, start time.Time, limit time.Duration) time.Duration {
	if end, ok := ctx.Deadline(); ok {
		return min(limit, max(end.Sub(start)/2, time.Millisecond))
	}
	return limit
}

// tryGroup is a try together with the tries that overlap it because it is slow. A slow try always continues, because every
// instance may take as long.
//
// A try needs a turn to send its request, and takes it when it gets a connection. An attempt begins with one turn. So of
// several tries that wait for a connection, only one is sent. A try that overlaps a slow response adds a turn.
type tryGroup struct {
	call               *call
	first              result         // valid after firstDone
	firstDone, decided sync.WaitGroup // unlike channels, these need no allocation

	mu          sync.Mutex
	free, taken int64 // turns

	// Only overlap changes these.
	best    result
	results chan result
	running []*try
	latest  *try
	hedges  int
	full    bool // whether no more tries start
}

// tryWithHedges makes the next try. It runs in the goroutine of the caller, so a fast call needs no other.
func (c *call) tryWithHedges() result {
	a := &tryGroup{call: c, free: 1}
	first, err := c.startTry(a, c.pick)
	if err != nil {
		return result{err: err}
	}
	a.latest = first
	delay := min(a.connectDelay(), a.responseDelay(), a.hedgeDelay())
	if delay == never {
		return first.send()
	}
	a.firstDone.Add(1)
	a.decided.Add(1)
	timer := time.AfterFunc(delay, a.hedge)
	a.first = first.send()
	if timer.Stop() {
		return a.first
	}
	a.firstDone.Done()
	a.decided.Wait()
	return a.best
}

// takePermit gives a try the next turn, if one is free.
func (a *tryGroup) takePermit(t *try) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.free <= 0 {
		return false
	}
	a.free, a.taken = a.free-1, a.taken+1
	t.permit.Store(a.taken)
	return true
}

func (a *tryGroup) addPermits(n int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.free += n
}

func (a *tryGroup) hasFreePermit() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.free > 0
}

// canHedge reports whether a request may be sent to several instances at once. The caller sets the values of a trailer while
// the body is read, so only one try at a time can read them.
func (c *call) canHedge() bool { return c.idempotent && c.body.repeatable() && c.req.Trailer == nil }

// The three delays count from the start of the latest try. They return never if the call allows no such try.

func (a *tryGroup) connectDelay() time.Duration {
	if c := a.call; c.maxRetries > 0 && c.req.Trailer == nil {
		return slowAfter(c.ctx, a.latest.start, slowConnection)
	}
	return never
}

func (a *tryGroup) responseDelay() time.Duration {
	c := a.call
	safe := c.req.Method == "" || c.req.Method == http.MethodGet || c.req.Method == http.MethodHead
	delay := slowAfter(c.ctx, a.latest.start, slowResponse)
	if safe && delay >= minSlowResponse && c.retriesLeft() > 0 && c.canHedge() && !c.isStream() {
		return delay
	}
	return never
}

func (a *tryGroup) hedgeDelay() time.Duration {
	if c := a.call; c.hedging != nil && a.hedges < cmp.Or(c.hedging.Max, 1) && c.canHedge() {
		return c.hedging.delay(c.service.latencies)
	}
	return never
}

// hedge starts tries until the result of the attempt is known, and then cancels those that still run.
func (a *tryGroup) hedge() {
	defer a.decided.Done()
	a.results, a.running = make(chan result), []*try{a.latest}
	go func() {
		a.firstDone.Wait()
		a.results <- a.first
	}()
	for {
		var due <-chan time.Time
		if wait := a.startIfDue(); wait != never {
			due = time.After(wait)
		}
		select {
		case <-due:
		case r := <-a.results:
			a.running = slices.DeleteFunc(a.running, func(t *try) bool { return t == r.try })
			if isGood(r) || a.best.try == nil || r.try.permit.Load() < a.best.try.permit.Load() { // Of equal results, the earlier one counts.
				a.best = better(r, a.best)
			} else {
				a.best = better(a.best, r)
			}
			if a.decides(a.best) {
				a.cancelOthers(a.best)
				return
			}
			if r.response != nil {
				a.full = true // The service fails rather than being slow. Retries handle that.
				prefetch(r.response)
			}
		}
	}
}

func isGood(r result) bool { return r.response != nil && r.response.StatusCode < http.StatusBadRequest }

// decides reports whether the best result so far is that of the attempt. An error status waits for earlier tries, because
// it can be their effect: for example, they have deleted the resource, or hold its idempotency key.
func (a *tryGroup) decides(best result) bool {
	if isGood(best) {
		return true
	}
	final, free := best.response != nil && !isUnavailable(best.response.StatusCode), a.hasFreePermit()
	return !slices.ContainsFunc(a.running, func(t *try) bool {
		permit := t.permit.Load()
		if final {
			return permit > 0 && permit < best.try.permit.Load()
		}
		return permit > 0 || free
	})
}

// startIfDue starts another try if the latest one is slow or has failed to connect. It returns the time until the next check.
func (a *tryGroup) startIfDue() time.Duration {
	c := a.call
	if a.full || c.ended() != nil {
		return never
	}
	free, hedge := a.hasFreePermit(), a.hedgeDelay()
	slow := a.responseDelay()
	if free {
		slow = a.connectDelay()
	}
	switch waited, delay := time.Since(a.latest.start), min(slow, hedge); {
	case delay == never:
		return never
	case free && !slices.Contains(a.running, a.latest):
		a.start()
	case waited < delay:
		return delay - waited
	case waited < slow:
		a.hedges++
		a.startWithPermit()
	case free:
		a.latest.slow = true
		a.start()
	default:
		a.latest.slow = true
		if a.startWithPermit() {
			c.retries.Add(1)
		}
	}
	return 0
}

// start starts a try at an instance that the call has not tried.
func (a *tryGroup) start() bool {
	t, err := a.call.startTry(a, a.call.pickUntried)
	if err != nil {
		a.full = true
		return false
	}
	a.latest, a.running = t, append(a.running, t)
	go func() { a.results <- t.send() }()
	return true
}

// startWithPermit starts a try that is sent in addition to the earlier ones, if the budget allows that.
func (a *tryGroup) startWithPermit() bool {
	if !a.call.spendBudget() {
		a.full = true
		return false
	}
	a.addPermits(1)
	if !a.start() {
		a.addPermits(-1)
		a.call.service.budget.refund()
		return false
	}
	return true
}

// cancelOthers cancels the tries that have lost. A try counts against its instance only if it was slow and the winner was not.
func (a *tryGroup) cancelOthers(winner result) {
	for _, t := range a.running {
		if t.slow && winner.response != nil && !winner.try.slow {
			t.cancel(errTryTimeout)
		} else {
			t.cancel(errLost)
		}
	}
	if running := len(a.running); running > 0 {
		go func() {
			for range running {
				if r := <-a.results; r.response != nil {
					r.response.Body.Close()
				}
			}
		}()
	}
}
