package lb

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/window"
)

// inFlight counts the running calls of an endpoint or a service.
type inFlight struct {
	calls   atomic.Int64
	waiting atomic.Int64 // those of them that wait for a response; streams do not
}

// load returns how many calls count for the choice of an endpoint. A call counts while it waits. Open streams are usually idle: if they
// counted, a new instance would get nearly all calls. They count only for the choice of another stream, so that streams are spread evenly.
func (f *inFlight) load(stream bool) int64 {
	if stream {
		return f.calls.Load()
	}
	return f.waiting.Load()
}

const (
	// decayTime is the time in which a sample loses two thirds of its weight in the moving averages.
	decayTime = time.Second

	// minFailureWeight is the weight of a failure in the success rate, even if the last call ended just before. Otherwise
	// an instance that fails thousands of calls per second would be noticed only after thousands of failures.
	minFailureWeight = 0.1

	// unmeasured is the latency of a call whose duration says nothing about the instance.
	unmeasured time.Duration = -1
)

// measurements are the results of the calls to an endpoint.
type measurements struct {
	latency      float64       // moving average in seconds; 0 if unknown
	success      float64       // moving average of the share of successful calls
	measuredAt   time.Duration // when the averages changed
	waitingSince time.Duration // when the instance last responded, or when the first of the waiting calls began
	recent       recentCalls

	calls, failures     window.Counter // for ejection
	consecutiveFailures int
	brokenResponses     int   // in a row
	lastFailure         error // can be nil
	unreachable         bool  // a connection has failed, and the instance has not responded since
}

// measure updates the averages with a call.
func (m *measurements) measure(now, latency time.Duration, r Result) {
	keep, sample := decay(now-m.measuredAt, decayTime), latency.Seconds()
	switch r {
	case Success:
		if latency != unmeasured {
			m.latency = movingAverage(m.latency, sample, keep)
		}
		m.success = 1 - (1-m.success)*keep
		m.recent.end(now, true)
	case Failure, Rejected, ServerError:
		if m.latency == 0 && latency != unmeasured {
			m.latency = decayTime.Seconds()
		}
		m.latency = max(m.latency, sample) // A fast failure does not mean that responses are fast.
		m.success *= min(keep, 1-minFailureWeight)
		m.recent.end(now, false)
	default:
		if sample <= m.latency {
			return
		}
		m.latency = movingAverage(m.latency, sample, keep) // The response would have taken at least this long.
	}
	m.measuredAt = now
}

// decay returns the share of an average that is left after some time.
func decay(since, lifetime time.Duration) float64 {
	return math.Exp(-float64(max(0, since)) / float64(lifetime))
}

func movingAverage(old, sample, keep float64) float64 {
	if old == 0 {
		return max(sample, minLatency)
	}
	return old*keep + sample*(1-keep)
}

// measured returns a copy of the measurements.
func (e *endpoint) measured() measurements {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.measurements
}
