package lb

import (
	"context"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/musterhq/muster/breaker"
)

const (
	// maxFailedRoutes is how many different routes must fail in a row until all routes of an instance count as failing.
	maxFailedRoutes = 32

	// failureMemory is how long failed routes are remembered. Probes can't replace that: a broken route may get all of them.
	failureMemory = 30 * time.Second

	// forever is a time that never passes, such as that of a call without a deadline.
	forever time.Duration = math.MaxInt64
)

// failedRoutes holds the calls that have failed at an endpoint since its last good response. It is safe for concurrent use.
type failedRoutes struct {
	since time.Time

	mu     sync.Mutex
	routes map[string]failedCalls
	limit  time.Duration // the lowest of all routes
}

type failedCalls struct {
	count int
	limit time.Duration // a call with at most this much time fails
}

// recordFailure records a failed call. If only its deadline has expired, a call with more time may succeed.
func (e *endpoint) recordFailure(route string, expired bool, waited time.Duration) {
	limit := forever
	if expired {
		limit = waited + waited/10 // The next call with the same timeout can have slightly more time left.
	}
	f := e.failedRoutes.Load()
	if f == nil || time.Since(f.since) > failureMemory {
		f = &failedRoutes{since: time.Now(), routes: map[string]failedCalls{}, limit: forever}
		e.failedRoutes.Store(f) // Of two first failures at the same time, one can be lost. That is harmless.
	}
	f.mu.Lock()
	defer f.mu.Unlock()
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
	f.mu.Lock()
	defer f.mu.Unlock()
	if r, known := f.routes[route]; known && r.count >= minCalls && timeLeft <= r.limit {
		return true
	}
	return len(f.routes) == maxFailedRoutes && timeLeft <= f.limit
}

// lastResort returns an endpoint whose circuit breaker is not closed, but where a call may succeed, or nil.
// See [Query.Route].
func (s *Service) lastResort(ctx context.Context, v *view, q *Query) *endpoint {
	if q.Route == "" || len(v.all) == 0 {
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
		switch f := e.failedRoutes.Load(); {
		case q.Tried.Has(e.id) || e.breaker.State() == breaker.Closed:
		case f == nil: // Its last call was successful.
			return e
		case !f.fails(q.Route, timeLeft, s.balancer.options.breaker.ConsecutiveFailures):
			untested = e
		}
	}
	return untested
}
