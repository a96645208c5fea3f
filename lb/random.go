package lb

import (
	"math/rand/v2"
	"time"
)

// random chooses endpoints with equal probability. It ignores weights.
type random []*endpoint

func newRandom(_ *session, _ poolKey, endpoints []*endpoint) picker { return random(endpoints) }

func (r random) pick(q Query, _ time.Duration) *endpoint {
	return r[rand.IntN(len(r))].unlessIn(q.Tried)
}

// sample fills a buffer with different endpoints, or returns all if there are fewer. It begins with the one at the index first. The
// rest of the list is divided into equal parts, and one endpoint is drawn from each. So a sample covers the whole list: neighbors
// often fail together, for example during a rollout.
func sample(buffer, endpoints []*endpoint, first int) []*endpoint {
	size := min(len(buffer), len(endpoints))
	buffer[0] = endpoints[first]
	for n := range size - 1 {
		part := (len(endpoints) - 1) / (size - 1)
		buffer[n+1] = endpoints[(first+1+n*part+rand.IntN(part))%len(endpoints)]
	}
	return buffer[:size]
}
