package lb

import (
	"context"
	"math"
	"math/rand/v2"
	"time"

	"github.com/musterhq/muster/breaker"
)

// maxServerErrors limits the errors in a row of an endpoint with a closed circuit breaker.
// Then calls prefer one with an open breaker.
const maxServerErrors = 10

// acquire begins a call. The error is [ErrAllTried], or that of a circuit breaker.
//
// It chooses a half-open endpoint first: strategies avoid it because it has failed, so it would never be probed.
func (v *view) acquire(ctx context.Context, q *Query, now time.Duration) (Call, error) {
	if e := v.halfOpen(); e != nil && !q.Tried.Has(e.id) && e.breaker.Ready() {
		if call, err := e.tryBreaker(q, now); err == nil {
			return call, nil
		}
	}
	// A breaker may have opened since the candidates were published. Then let the strategy choose again, and finally
	// try all.
	for range maxPicks {
		e := v.pick(q, now)
		if e == nil {
			break
		}
		if e.breaker == nil {
			return e.newCall(q, now, breaker.Permit{}), nil
		}
		// Its breaker ignores these errors, but an open one may work.
		if e.measured().consecutiveFailures >= maxServerErrors {
			if other := v.lastResort(ctx, q); other != nil {
				return other.newCall(q, now, breaker.Permit{}), nil
			}
		}
		if call, err := e.tryBreaker(q, now); err == nil {
			return call, nil
		}
	}
	rejection := ErrAllTried
	for _, e := range v.all {
		if q.Tried.Has(e.id) {
			continue
		}
		call, err := e.tryBreaker(q, now)
		if err == nil {
			return call, nil
		}
		rejection = err
	}
	return Call{}, rejection
}

// tryBreaker begins a call if the circuit breaker of the endpoint admits it.
func (e *endpoint) tryBreaker(q *Query, now time.Duration) (Call, error) {
	p, err := e.breaker.Allow()
	if err != nil {
		return Call{}, err
	}
	if q.Stream && !q.Dial {
		p.SucceedAfter(FairTime)
	}
	return e.newCall(q, now, p), nil
}

// rejection returns the error of an open circuit breaker.
func (v *view) rejection() error {
	for _, e := range v.all {
		permit, err := e.breaker.Allow()
		if err != nil {
			return err
		}
		permit.Report(breaker.Neutral)
	}
	return breaker.ErrOpen
}

// breakerChanged records the event and wakes the maintenance loop, which moves the endpoint to another pool.
func (s *session) breakerChanged(e *endpoint, event breaker.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.endpoints[e.id] != e {
		return
	}
	s.addEvent(Event{
		Kind:     EventBreaker,
		Instance: e.id,
		Reason:   event.To.String(),
		For:      event.OpenFor,
		Cause:    event.Cause,
	})
	s.wakeMaintenance()
}

// halfOpen returns an endpoint with a half-open circuit breaker, or nil.
func (v *view) halfOpen() *endpoint {
	for _, p := range []*pool{&v.near, v.far} {
		if p != nil && len(p.halfOpen) > 0 {
			return p.halfOpen[rand.IntN(len(p.halfOpen))]
		}
	}
	return nil
}

const (
	// maxFailedRoutes is how many different routes must fail in a row until all routes of an instance count as failing.
	maxFailedRoutes = 32

	// failureMemory is how long failed routes are remembered.
	// Probes can't replace that: a broken route may get all of them.
	failureMemory = 30 * time.Second

	// forever is a time that never passes, such as that of a call without a deadline.
	forever time.Duration = math.MaxInt64
)

// failedRoutes holds the calls that have failed at an endpoint since its last good response.
type failedRoutes struct {
	since  time.Time
	routes map[string]failedCalls
	limit  time.Duration // the lowest of all routes
}

type failedCalls struct {
	count int
	limit time.Duration // a call with at most this much time fails
}

// recordFailure records a failed call. If only its deadline has expired, a call with more time may succeed.
// The caller must hold e.mu.
func (e *endpoint) recordFailure(route string, expired bool, waited time.Duration) {
	limit := forever
	if expired {
		limit = waited + waited/10 // The next call with the same timeout can have slightly more time left.
	}
	f := e.failedRoutes
	if f == nil || time.Since(f.since) > failureMemory {
		f = &failedRoutes{since: time.Now(), routes: map[string]failedCalls{}, limit: forever}
		e.failedRoutes = f
	}
	f.limit = min(f.limit, limit)
	if old, known := f.routes[route]; known || len(f.routes) < maxFailedRoutes {
		f.routes[route] = failedCalls{old.count + 1, max(old.limit, limit)}
	}
}

// fails reports whether a call is known to fail: its route has failed minCalls times, or too many routes have.
func (f *failedRoutes) fails(route string, timeLeft time.Duration, minCalls int) bool {
	if time.Since(f.since) > failureMemory {
		return false
	}
	if r, known := f.routes[route]; known && r.count >= minCalls && timeLeft <= r.limit {
		return true
	}
	return len(f.routes) == maxFailedRoutes && timeLeft <= f.limit
}

// lastResort returns an endpoint whose circuit breaker is not closed, but where a call may succeed, or nil.
// See [Query.Route].
func (v *view) lastResort(ctx context.Context, q *Query) *endpoint {
	if q.Route == "" {
		return nil
	}
	timeLeft := forever
	if end, ok := ctx.Deadline(); ok {
		timeLeft = time.Until(end)
	}
	var untested *endpoint
	start := rand.IntN(len(v.all))
	for n := range v.all {
		e := v.all[(start+n)%len(v.all)]
		if q.Tried.Has(e.id) || e.breakerState() == breaker.Closed {
			continue
		}
		e.mu.Lock()
		works := e.failedRoutes == nil // Its last call was successful.
		if !works && !e.failedRoutes.fails(q.Route, timeLeft, e.session.options.breaker.ConsecutiveFailures) {
			untested = e
		}
		e.mu.Unlock()
		if works {
			return e
		}
	}
	return untested
}
