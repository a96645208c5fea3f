package lb

import (
	"math"
	"math/rand/v2"
	"time"
)

const (
	// unknownLatency is the latency, in seconds, of an endpoint that has not responded yet while calls wait for it. So
	// a new endpoint gets one call at a time until its latency is known.
	unknownLatency = 1e9

	// minLatency is the latency, in seconds, of an endpoint that has not responded yet and has no calls.
	minLatency = 1e-9
)

// lowestCost chooses the endpoint with the lowest cost from a sample. It is the picker of peak-ewma and adaptive.
type lowestCost struct {
	endpoints []*endpoint
	sampler   sampler
	decayTime time.Duration
	peak      bool
}

func newLowestCost(s *Service, _ *session, _ poolKey, endpoints []*endpoint) picker {
	return &lowestCost{endpoints, newSampler(s.strategy.choices, len(endpoints)), s.strategy.decayTime, s.strategy.peak}
}

func (p *lowestCost) pick(_ string, tried *Tried, now time.Duration, stream bool) (best *endpoint) {
	random := rand.Uint64()
	first := below(p.sampler.length, random)
	index, lowest := first, math.Inf(1)
	for n := 1; ; n++ {
		switch e := p.endpoints[index]; {
		case tried.Has(e.id):
		case p.peak:
			if cost := p.peakCost(e, now, stream); cost < lowest {
				best, lowest = e, cost
			}
		default:
			if cost := p.adaptiveCost(e, now, stream); cost < lowest*similarCost {
				best, lowest = e, cost
			}
		}
		if n >= p.sampler.count {
			return best
		}
		index, random = p.sampler.next(first, n, random)
	}
}

// peakCost is the product of latency and calls in flight. It is the strategy of Finagle: the latency is a moving average that
// a slow call raises immediately. It ignores errors.
func (p *lowestCost) peakCost(e *endpoint, now time.Duration, stream bool) float64 {
	calls, waits := e.inFlight.load(stream)
	latency := float64(e.average().latency)
	if latency == 0 && waits {
		return unknownLatency * float64(calls+1) / e.weight()
	}
	cost := max(latency, minLatency) * float64(decay(now-time.Duration(e.measuredAt.Load()), p.decayTime))
	if waits {
		cost *= e.stalledFactor(now, latency)
	}
	return cost * float64(calls+1) / e.weight()
}

// The coefficients of adaptive. They were chosen with the simulation in simulation_test.go and with real processes; see
// docs/reference/balancing.md.
const (
	// similarCost is the ratio below which a cost is better than another one. Smaller differences are noise: a client
	// with few calls would always choose the same endpoint and learn nothing about the others.
	similarCost = 0.8

	// goodSuccessRate is the success rate above which an endpoint counts as working.
	goodSuccessRate = 0.99

	// minSuccessFactor limits the effect of the success rate, so that endpoints that always fail can still be compared.
	minSuccessFactor = 1e-6

	// reportLifetime is how long a load report is used, in decay times. A report is based on many more calls than the
	// measurements of one client.
	reportLifetime = 5

	// remoteWeight is the weight of a reported request of another client, compared to an own call. Reports are late and
	// the same for all clients: with a higher weight, all clients would choose the same endpoint at the same time.
	remoteWeight = 0.1

	// latencyLifetime is the time in which the latency of an endpoint without calls falls to a third, in decay times.
	latencyLifetime = 10
)

// adaptiveCost estimates the time until a successful response: the latency, times the calls in flight, divided by the square of
// the success rate. Without the success rate, an endpoint that fails immediately would be the best.
//
// If the server reports its load, the reported latency replaces the measured one, and a part of the reported requests
// in flight is added to the calls of this client.
func (p *lowestCost) adaptiveCost(e *endpoint, now time.Duration, stream bool) float64 {
	average := e.average()
	latency, success := float64(average.latency), float64(average.success)
	calls, waits := e.inFlight.load(stream)
	load := float64(calls + 1)
	if latency == 0 && waits {
		return unknownLatency * load / e.weight()
	}
	cost := max(latency, minLatency)
	idle := now - time.Duration(e.measuredAt.Load())
	maxAge := p.decayTime * reportLifetime
	if success < goodSuccessRate {
		maxAge = p.decayTime // The endpoint has changed, so its earlier reports are soon out of date.
	}
	if r, ok := e.report(now, maxAge); ok {
		load += remoteWeight * float64(r.remote)
		if r.latency > 0 {
			cost = float64(r.latency)
		}
	} else if idle > p.decayTime {
		lifetime := float64(latencyLifetime)
		if e.consecutiveFailures.Load() > 0 {
			lifetime *= 1.5 // Trying a failing endpoint again is less urgent.
		}
		cost *= math.Exp((1 - p.decayTimes(idle)) / lifetime)
	}
	if waits {
		cost *= e.stalledFactor(now, latency)
	}
	if success < 1 {
		if success < goodSuccessRate {
			success = 1 - (1-success)*math.Exp(-p.decayTimes(idle)/failureLifetime(e.consecutiveFailures.Load()))
			load++ // A failing endpoint is often idle. That must not make it attractive.
		}
		cost /= max(success*success, minSuccessFactor)
	}
	return cost * load / e.weight()
}

func (p *lowestCost) decayTimes(d time.Duration) float64 { return float64(d) / float64(p.decayTime) }

// failureLifetime returns the time in which the failures of an endpoint without calls lose two thirds of their weight,
// in decay times. Each try at a failing endpoint costs a call, so the time grows with consecutive failures. With
// the maximum, the next try follows after 35 decay times at the latest.
func failureLifetime(consecutiveFailures int32) float64 {
	switch consecutiveFailures {
	case 0:
		return 1
	case 1:
		return 5
	default:
		return 8
	}
}
