package lb

import (
	"context"
	"math"
	"math/rand/v2"
	"sync"
	"time"
)

// maxFailedRoutes is how many different routes must fail in a row until all routes of an instance count as failing.
const maxFailedRoutes = 32

// forever is the time of a call without a deadline.
const forever time.Duration = math.MaxInt64

// failedRoutes holds the calls that have failed at an endpoint since its last good response. It is safe for concurrent use.
type failedRoutes struct {
	mu     sync.Mutex
	calls  int
	limits map[string]time.Duration // by route: a call with at most this much time fails
}

// recordFailure records a failed call. If only its deadline has expired, a call with more time may succeed.
func (e *endpoint) recordFailure(route string, expired bool, waited time.Duration) {
	f := e.failedRoutes.Load()
	if f == nil {
		f = &failedRoutes{limits: map[string]time.Duration{}}
		e.failedRoutes.Store(f) // Of two first failures at the same time, one can be lost. That is harmless.
	}
	limit := forever
	if expired {
		limit = waited + waited/10 // The next call with the same timeout can have slightly more time left.
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.calls++
	if len(f.limits) < maxFailedRoutes {
		f.limits[route] = max(f.limits[route], limit)
	}
}

func (e *endpoint) forgetFailures() {
	if e.failedRoutes.Load() != nil { // A needless write would slow down other CPUs.
		e.failedRoutes.Store(nil)
	}
}

// fails reports whether a call is known to fail: at least minCalls calls in a row have failed, and one of them was like it.
func (e *endpoint) fails(route string, timeLeft time.Duration, minCalls int) bool {
	f := e.failedRoutes.Load()
	if f == nil {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	limit, failed := f.limits[route]
	return f.calls >= minCalls && (failed && timeLeft <= limit || len(f.limits) == maxFailedRoutes)
}

// lastResort returns an endpoint for a call that no circuit breaker admits, or nil. See [Query.Route].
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
		switch e := v.all[(start+n)%len(v.all)]; {
		case q.Tried.Has(e.id):
		case e.failedRoutes.Load() == nil: // Its last call was successful.
			return e
		case !e.fails(q.Route, timeLeft, s.balancer.options.breaker.ConsecutiveFailures):
			untested = e
		}
	}
	return untested
}
