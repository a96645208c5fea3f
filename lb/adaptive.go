package lb

import (
	"cmp"
	"math"
	"math/rand/v2"
	"time"
)

const (
	// unknownLatency is the latency, in seconds, of an endpoint that has not responded yet while
	// calls wait for it. So a new endpoint gets only probes until its latency is known.
	unknownLatency = 1e9

	// minLatency is the latency, in seconds, of an endpoint that has not responded yet and has no
	// calls.
	minLatency = 1e-9
)

// The coefficients of adaptive. They were chosen with the simulation in simulation_test.go and with
// real processes; see docs/explanation/benchmarks-features.md.
const (
	// adaptiveSample is how many endpoints are compared.
	adaptiveSample = 5

	// similarCost is the ratio below which a cost is better than another one. Smaller differences
	// are noise: a client with few calls would always choose the same endpoint and learn nothing
	// about the others.
	similarCost = 0.8

	// goodSuccessRate is the success rate above which an endpoint counts as working.
	goodSuccessRate = 0.99

	// minSuccessFactor limits the effect of the success rate, so that endpoints that always fail
	// can still be compared.
	minSuccessFactor = 1e-6

	// maxLatencyRatio caps the latency of an endpoint at this multiple of the lowest one in the
	// sample. A high latency may stem from one unusual request. With the cap, the endpoint gets
	// calls again, and is measured again, before the queues of the others grow long. A ratio of 4
	// sent too many calls to instances that really are slow.
	maxLatencyRatio = 8

	// latencyLifetime is the time in which the latency of an endpoint without calls falls to a
	// third.
	latencyLifetime = 10 * time.Second
)

// adaptive first draws an endpoint by weight, so that a weight is a share of the calls. Then it
// compares that endpoint with others of the same weight, and chooses the one with the lowest cost.
type adaptive struct{ shares }

func newAdaptive(_ *serviceState, _ poolKey, set *endpointSet) picker {
	return &adaptive{newShares(set)}
}

func (a *adaptive) pick(q Query, now time.Duration) *endpoint {
	if len(a.classes) == 1 {
		return lowestCost(a.endpoints, q, now)
	}
	drawn := a.drawReliable(q.Tried, now)
	if drawn == nil || drawn.isDown(now) { // If it is down, this call finds out whether it has recovered.
		return drawn
	}
	return cmp.Or(lowestCost(a.withWeight(drawn.weight()), q, now), drawn)
}

// lowestCost returns the best of a sample of endpoints. The first of the sample is drawn at random,
// and gets the call regardless of its cost if it is due for a probe. So probes never exceed the
// share that round robin would give it.
func lowestCost(endpoints []*endpoint, q Query, now time.Duration) (best *endpoint) {
	if len(endpoints) == 0 { // The weight has just changed.
		return nil
	}
	compared := sample(make([]*endpoint, adaptiveSample), endpoints, rand.IntN(len(endpoints)))
	compared = competitors(compared, q.Tried, now)
	maxLatency := maxLatencyRatio * lowestLatency(compared)
	if e := compared[0]; !q.Stream && !q.Tried.Has(e.id) && e.isDueForProbe(now, maxLatency) {
		return e
	}
	lowest := math.Inf(1)
	for _, e := range compared {
		if cost := e.cost(now, q.Stream, maxLatency); cost < lowest*similarCost && !q.Tried.Has(e.id) {
			best, lowest = e, cost
		}
	}
	return best
}

// lowestLatency returns the lowest latency that is known, in seconds, or infinity.
func lowestLatency(endpoints []*endpoint) float64 {
	lowest := math.Inf(1)
	for _, e := range endpoints {
		e.mu.Lock()
		if e.latency > 0 {
			lowest = min(lowest, e.latency)
		}
		e.mu.Unlock()
	}
	return lowest
}

// isDueForProbe reports whether a call is needed to find out whether the instance works. That is so
// if it is silent, or if it was failing when another instance recovered: both may have had the same
// outage, and the first to recover must not get all calls.
func (e *endpoint) isDueForProbe(now time.Duration, maxLatency float64) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	lastRecovery := time.Duration(e.service.recoveredAt.Load())
	mayHaveRecovered := e.consecutiveFailures > 0 && e.pending.lastStart < lastRecovery
	return mayHaveRecovered || e.pending.isDueForProbe(now, min(e.latency, maxLatency))
}

// cost estimates the time until a successful response: the latency, times the calls in flight,
// divided by the square of the success rate. Without the success rate, an endpoint that fails
// immediately would be the best. maxLatency limits the latency, in seconds.
func (e *endpoint) cost(now time.Duration, stream bool, maxLatency float64) float64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	latency := min(max(e.latency, minLatency), maxLatency)
	load := float64(e.pending.load(now, latency) + 1) // This includes the new call.
	silent := e.pending.isSilent(now)
	idle := now - e.measuredAt
	// Latencies are measured when calls end, so an instance that hangs would keep its good latency
	// and attract all clients. The longer the wait, the less likely is a response.
	overdue := max(1, (now-e.pending.firstStart).Seconds()/latency)
	if stream {
		// Streams are long-lived, so an even spread matters and latency does not. They are never
		// sent as probes either, so they avoid a silent endpoint only while calls still wait for
		// it. Otherwise they could avoid it for good.
		latency = 1
		load = float64(e.inFlight.load(stream) + 1)
		silent = silent && len(e.pending.starts) > 0
	}
	switch {
	case silent && e.latency == 0:
		return unknownLatency * load
	case silent:
		latency *= overdue * overdue * overdue
	case idle > decayTime && !stream:
		lifetime := latencyLifetime
		if e.consecutiveFailures > 0 {
			lifetime += lifetime / 2 // Trying a failing endpoint again is less urgent.
		}
		latency *= decay(idle-decayTime, lifetime)
	}
	success := e.success
	if success < goodSuccessRate {
		success = 1 - (1-success)*decay(idle, failureLifetime(e.consecutiveFailures))
		load++ // A failing endpoint is often idle. That must not make it attractive.
	}
	return latency * load / max(success*success, minSuccessFactor)
}

// failureLifetime returns the time in which the failures of an endpoint without calls lose two
// thirds of their weight. Each try at a failing endpoint costs a call, so the time grows with
// consecutive failures. With the maximum, the next try follows after 35 s at the latest.
func failureLifetime(consecutiveFailures int) time.Duration {
	switch consecutiveFailures {
	case 0:
		return time.Second
	case 1:
		return 5 * time.Second
	default:
		return 8 * time.Second
	}
}
