package lb

import (
	"context"
	"math"
	"math/rand/v2"
	"time"

	"github.com/musterhq/muster/breaker"
)

const (
	// maxFailedRoutes is how many different routes must fail in a row until all routes of an
	// instance count as failing.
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

// recordFailure records a failed call. If only its deadline has expired, a call with more time may
// succeed. The caller must hold e.mu.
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

// fails reports whether a call is known to fail: its route has failed minCalls times, or too many
// routes have.
func (f *failedRoutes) fails(route string, timeLeft time.Duration, minCalls int) bool {
	if time.Since(f.since) > failureMemory {
		return false
	}
	if r, known := f.routes[route]; known && r.count >= minCalls && timeLeft <= r.limit {
		return true
	}
	return len(f.routes) == maxFailedRoutes && timeLeft <= f.limit
}

// lastResort returns an endpoint whose circuit breaker is not closed, but where a call may succeed,
// or nil. See [Query.Route].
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
