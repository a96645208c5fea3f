package lb

import (
	"math/rand/v2"
	"time"
)

// leastLoaded chooses the endpoint with the fewest calls in flight from a sample: from two for p2c, from sixteen for
// least-connections. Comparing all endpoints would take longer, and many clients would choose the same endpoint.
type leastLoaded struct {
	endpoints []*endpoint
	sampler   sampler
}

// newLeastLoaded returns a faster picker if all weights are equal.
func newLeastLoaded(s *Service, _ *session, _ poolKey, endpoints []*endpoint) picker {
	l := leastLoaded{endpoints: endpoints, sampler: newSampler(s.strategy.choices, len(endpoints))}
	for _, e := range endpoints {
		if e.weight() != endpoints[0].weight() {
			return &weightedLeastLoaded{leastLoaded: l, ranges: newRanges(endpoints, (*endpoint).weight)}
		}
	}
	return &l
}

func (l *leastLoaded) pick(_ string, tried *Tried, _ time.Duration, stream bool) (best *endpoint) {
	random := rand.Uint64()
	first := below(l.sampler.length, random)
	index, lowest := first, int64(0)
	for n := 1; ; n++ {
		if e := l.endpoints[index]; !tried.Has(e.id) {
			calls, _ := e.inFlight.load(stream)
			if calls == 0 {
				return e
			}
			if best == nil || calls < lowest {
				best, lowest = e, calls
			}
		}
		if n >= l.sampler.count {
			return best
		}
		index, random = l.sampler.next(first, n, random)
	}
}

// weightedLeastLoaded compares the calls in flight in proportion to the weights. The first endpoint of a sample is
// drawn by weight and chosen if others are equally loaded. So weights have an effect even if there are no calls in
// flight.
type weightedLeastLoaded struct {
	leastLoaded
	ranges ranges
}

func (l *weightedLeastLoaded) pick(_ string, tried *Tried, _ time.Duration, stream bool) (best *endpoint) {
	random := rand.Uint64()
	first := l.ranges.find(random)
	index := first
	var lowest, weight float64 // of best
	for n := 1; ; n++ {
		if e := l.endpoints[index]; !tried.Has(e.id) {
			calls, _ := e.inFlight.load(stream)
			if calls == 0 {
				return e
			}
			if w := e.weight(); best == nil || float64(calls)*weight < lowest*w {
				best, lowest, weight = e, float64(calls), w
			}
		}
		if n >= l.sampler.count {
			return best
		}
		index, random = l.sampler.next(first, n, random)
	}
}
