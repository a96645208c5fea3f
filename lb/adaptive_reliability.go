package lb

import (
	"math"
	"math/rand/v2"
	"time"
)

// drawReliable draws an endpoint by weight. If it is less reliable than the best one, the call
// probably goes to another. That does not depend on the weights, so a heavy endpoint loses its
// calls as fast as a light one. It returns nil if all were tried.
func (s *shares) drawReliable(tried *Tried, now time.Duration) *endpoint {
	drawn, chance := s.endpoints[s.indexAt(rand.Float64())], rand.Float64()
	keeps := func(best float64) bool {
		return !tried.Has(drawn.id) && chance < retainedTrafficShare(drawn.reliability(now), best)
	}
	if keeps(1) { // Usually the others need not be looked at.
		return drawn
	}
	best := 0.0
	for _, e := range s.endpoints {
		if !tried.Has(e.id) {
			best = max(best, e.reliability(now))
		}
	}
	if keeps(best) {
		return drawn
	}
	var other *endpoint
	sum := 0.0
	for _, e := range s.endpoints {
		if !tried.Has(e.id) && rand.Float64() < retainedTrafficShare(e.reliability(now), best) {
			// Each one replaces the choice so far with its share of the sum.
			if sum += e.weight(); rand.Float64()*sum < e.weight() {
				other = e
			}
		}
	}
	return other
}

// retainedTrafficShare returns which part of its calls an endpoint keeps. Small differences are
// noise: errors that all instances have must not move the shares. Beside an instance without
// errors, one with a reliability of 0.7 keeps a quarter, and one with 0.5 keeps 3%.
func retainedTrafficShare(reliability, best float64) float64 {
	const noise, steepness = 0.15, 8
	if reliability+noise >= best {
		return 1
	}
	return math.Pow((reliability+noise)/best, steepness)
}

const (
	callWeight    = 0.05                  // of each call in the averages of [recentCalls]
	failureDecay  = 30 * time.Second      // the time in which the failure rate falls to a third
	hangLatencies = 5                     // a call hangs after this many times the usual latency,
	minHangTime   = 50 * time.Millisecond // but not before this time
	downCalls     = 5                     // an endpoint is down after this many calls in a row that fail or hang
	maxDownPause  = 30 * time.Second      // between two calls to an endpoint that is down
)

// recentCalls tells whether an endpoint deserves its share, and is used only if weights differ. The
// averages of [measurements] depend on the rate of calls, so they are comparable only between equal
// weights.
type recentCalls struct {
	latency     float64 // of the successful calls, in seconds
	failureRate float64
	ratedAt     time.Duration

	sinceSuccess int           // calls that have begun since the last success
	first, last  time.Duration // when they began
}

func (r *recentCalls) begin(now time.Duration) {
	if r.sinceSuccess == 0 {
		r.first = now
	}
	r.sinceSuccess++
	r.last = now
}

func (r *recentCalls) end(now, latency time.Duration, result Result) {
	r.failureRate = r.failureRate * decay(now-r.ratedAt, failureDecay) * (1 - callWeight)
	r.ratedAt = now
	if result != Success {
		r.failureRate += callWeight
		return
	}
	r.sinceSuccess = 0
	if latency != unmeasured {
		r.latency = movingAverage(r.latency, latency.Seconds(), 1-callWeight)
	}
}

// rateAbandonedCall lowers the reliability of an endpoint if the caller has given up on a call that
// seemed to hang. Reliabilities are only compared, so a caller who is impatient with all endpoints
// hardly moves their shares.
func (e *endpoint) rateAbandonedCall(start time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if now := e.service.balancer.now(); now-start > hangTime(e.recent.latency) {
		e.recent.end(now, unmeasured, Failure)
	}
}

// hangTime returns the time after which a call seems to hang, for a usual latency in seconds.
func hangTime(latency float64) time.Duration {
	return max(minHangTime, time.Duration(hangLatencies*latency*float64(time.Second)))
}

// isDown reports whether the last calls of an endpoint have all failed or hang.
func (e *endpoint) isDown(now time.Duration) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	hangsOrFails := now-e.recent.first > hangTime(e.recent.latency) || e.consecutiveFailures >= downCalls
	return e.recent.sinceSuccess >= downCalls && hangsOrFails
}

// reliability returns the share of successful calls, or 0 for an endpoint that is down. Such an
// endpoint gets one call after a pause that is as long as it has been down. So a few failures by
// chance cost it only a few calls.
func (e *endpoint) reliability(now time.Duration) float64 {
	down := e.isDown(now)
	e.mu.Lock()
	defer e.mu.Unlock()
	if r := &e.recent; down && now-r.last <= min(r.last-r.first, maxDownPause) {
		return 0
	}
	return 1 - e.recent.failureRate*decay(now-e.recent.ratedAt, failureDecay)
}
