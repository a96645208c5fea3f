package lb

import (
	"math"
	"math/rand/v2"
	"time"

	"github.com/musterhq/muster/internal/rendezvous"
)

const rendezvousName = "rendezvous"

// rendezvousHashing chooses the endpoint with the highest score for the key of a call. If an
// endpoint comes or goes, only its own keys move. If an endpoint has more calls in flight than
// maxKeyLoad allows, its keys move to the endpoint with the next highest score. The strategy
// ignores weights. It computes the score of every endpoint.
//
// A call without a key uses its sticky value. That never moves because of load: it stands for a
// session, whose own long poll would otherwise drive its next request to another instance.
type rendezvousHashing struct {
	endpoints []*endpoint
	hashes    []uint64
	total     *inFlight // calls of the service
}

// maxKeyLoad is the limit for the calls in flight of an endpoint, as a multiple of the average.
const maxKeyLoad = 1.25

func newRendezvous(s *serviceState, _ poolKey, set *endpointSet) picker {
	r := &rendezvousHashing{endpoints: set.endpoints, hashes: make([]uint64, len(set.endpoints)), total: &s.inFlight}
	for i, e := range set.endpoints {
		r.hashes[i] = e.hash
	}
	return r
}

func (r *rendezvousHashing) pick(q Query, now time.Duration) *endpoint {
	hash := rand.Uint64()
	total := r.total.load(q.Stream)
	limit := 1 + int64(maxKeyLoad*float64(total)/float64(len(r.endpoints)))
	if q.Key != "" {
		hash = rendezvous.Hash(q.Key)
	} else if q.sticky != "" {
		hash = rendezvous.Hash(q.sticky)
		limit = math.MaxInt64
	}
	var owner, best *endpoint // the highest score of all, and of those with room
	var ownerScore, bestScore uint64
	for i, e := range r.endpoints {
		score := rendezvous.Score(hash, r.hashes[i])
		outranked := best != nil && score < bestScore
		if outranked || q.Tried.Has(e.id) {
			continue
		}
		if score >= ownerScore {
			owner = e
			ownerScore = score
		}
		if e.inFlight.load(q.Stream) < limit {
			best = e
			bestScore = score
		}
	}
	if best == nil || best == owner {
		return owner
	}
	if mayTakeOver := len(competitors([]*endpoint{owner, best}, nil, now)) > 1; !mayTakeOver {
		return owner
	}
	return best
}

// affinityKey returns the key that chooses the instance of a call, or "".
func (s *serviceState) affinityKey(q *Query) string {
	if s.balancer.strategy.name != rendezvousName {
		return ""
	}
	return q.keyOrSticky()
}
