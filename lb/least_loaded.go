package lb

import (
	"math/rand/v2"
	"slices"
	"time"
)

// leastLoaded chooses the endpoint with the fewest calls in flight from a sample: from two for p2c, from sixteen for
// least-connections. Comparing all endpoints would take longer, and many clients would choose the same endpoint.
//
// It compares the calls in proportion to the weights. The first endpoint of a sample is drawn by weight and chosen if others
// are equally loaded. So weights have an effect even if there are no calls in flight.
type leastLoaded struct {
	ranges
	sampler  sampler
	weighted bool // whether the weights differ
}

func newLeastLoaded(s *Service, _ *session, _ poolKey, endpoints []*endpoint) picker {
	differs := func(e *endpoint) bool { return e.weight() != endpoints[0].weight() }
	return &leastLoaded{
		newRanges(endpoints, (*endpoint).weight), newSampler(s.strategy.choices, len(endpoints)), slices.ContainsFunc(endpoints, differs),
	}
}

func (l *leastLoaded) pick(_ string, tried *Tried, _ time.Duration, stream bool) (best *endpoint) {
	random := rand.Uint64()
	first := below(l.sampler.length, random)
	if l.weighted {
		first = l.find(random)
	}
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
