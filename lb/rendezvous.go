package lb

import (
	"math/rand/v2"
	"time"

	"github.com/musterhq/muster/internal/rendezvous"
)

// rendezvousHashing chooses the endpoint with the highest score for the key of a call. If an endpoint comes or goes,
// only its own keys move. If an endpoint has more calls in flight than maxKeyLoad allows, its keys move to the endpoint
// with the next highest score. The strategy ignores weights. It computes the score of every endpoint.
type rendezvousHashing struct {
	endpoints []*endpoint
	hashes    []uint64
	total     *inFlight // calls of the service
}

// maxKeyLoad is the limit for the calls in flight of an endpoint, as a multiple of the average.
const maxKeyLoad = 1.25

func newRendezvous(s *Service, _ *session, _ poolKey, endpoints []*endpoint) picker {
	r := &rendezvousHashing{endpoints: endpoints, hashes: make([]uint64, len(endpoints)), total: &s.inFlight.value}
	for i, e := range endpoints {
		r.hashes[i] = rendezvous.Hash(e.id)
	}
	return r
}

func (r *rendezvousHashing) pick(key string, tried *Tried, _ time.Duration, stream bool) *endpoint {
	hash := rand.Uint64()
	if key != "" {
		hash = rendezvous.Hash(key)
	}
	total, _ := r.total.load(stream)
	limit := 1 + int64(maxKeyLoad*float64(total)/float64(len(r.endpoints)))
	var fallback *endpoint
	for n, score := 0, uint64(0); n < len(r.endpoints); n++ {
		var index int
		if index, score = r.best(hash, score); index < 0 {
			break
		}
		e := r.endpoints[index]
		if tried.Has(e.id) {
			continue
		}
		if calls, _ := e.inFlight.load(stream); calls < limit {
			return e
		}
		if fallback == nil {
			fallback = e
		}
	}
	return fallback
}

// best returns the index and the score of the endpoint with the highest score below limit. A limit of 0 means no limit.
func (r *rendezvousHashing) best(key, limit uint64) (index int, score uint64) {
	index = -1
	highest := limit - 1 // wraps around for 0
	for i, h := range r.hashes {
		if s := rendezvous.Score(key, h); s >= score && s <= highest {
			index, score = i, s
		}
	}
	return index, score
}
