package lb

import (
	"math"
	"math/rand/v2"
	"time"
)

// leastConnectionsSample is how many endpoints are compared. If all were, many clients would choose the same one.
const leastConnectionsSample = 16

// leastConnections chooses the endpoint with the fewest calls in flight in proportion to its weight.
//
// The first endpoint of a sample is drawn by weight, and chosen if others are equally loaded. So weights have an effect even if there are
// no calls in flight.
type leastConnections struct{ shares }

func newLeastConnections(_ *session, _ poolKey, endpoints []*endpoint) picker {
	return &leastConnections{newShares(endpoints)}
}

func (l *leastConnections) pick(q Query, _ time.Duration) (best *endpoint) {
	lowest := math.Inf(1)
	for _, e := range sample(make([]*endpoint, leastConnectionsSample), l.endpoints, l.indexAt(rand.Float64())) {
		if load := float64(e.inFlight.load(q.Stream)) / e.weight(); load < lowest && !q.Tried.Has(e.id) {
			best, lowest = e, load
		}
	}
	return best
}
