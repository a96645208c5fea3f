package lb

import (
	"math/rand/v2"
	"time"
)

// random chooses endpoints with equal probability. It ignores weights.
type random struct{ endpoints []*endpoint }

func newRandom(_ *Service, se *session, _ poolKey, endpoints []*endpoint) picker {
	if se.slowStart {
		return &weightedRandom{newRanges(endpoints, (*endpoint).slowStartFactor)}
	}
	return &random{endpoints}
}

func (r *random) pick(_ string, tried *Tried, _ time.Duration, _ bool) *endpoint {
	return r.endpoints[below(uint32(len(r.endpoints)), rand.Uint64())].unlessIn(tried)
}

// weightedRandom is random during a slow start.
type weightedRandom struct{ ranges }

func (r *weightedRandom) pick(_ string, tried *Tried, _ time.Duration, _ bool) *endpoint {
	return r.endpoints[r.find(rand.Uint64())].unlessIn(tried)
}

// below maps the upper half of a random number to the range from 0 to n-1, without a division.
func below(n uint32, random uint64) uint32 { return uint32(random >> 32 * uint64(n) >> 32) }

// sampler draws different indexes of a list. After the first one, the rest of the list is divided into equal parts, and
// one index is drawn from each. So a sample covers the whole list: neighbors often fail together, for example during a
// rollout.
type sampler struct {
	length uint32
	count  int    // indexes in a sample
	part   uint32 // length of the parts
}

func newSampler(count, length int) sampler {
	s := sampler{length: uint32(length), count: min(count, length), part: 1}
	if s.count > 1 {
		s.part = uint32((length - 1) / (s.count - 1))
	}
	return s
}

// next returns index n of a sample, for n from 1, and the random number for the next one. The strategies repeat the loop
// around it: with an iterator, comparing sixteen endpoints took a tenth longer.
func (s *sampler) next(first uint32, n int, random uint64) (uint32, uint64) {
	random *= 0xD1342543DE82EF95 // a multiplicative congruential generator
	index := first + 1 + uint32(n-1)*s.part + below(s.part, random)
	if index >= s.length {
		index -= s.length
	}
	return index, random
}
