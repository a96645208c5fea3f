package lb

import (
	"math"
	"math/bits"
	"math/rand/v2"
	"time"
)

// random chooses endpoints with equal probability. It ignores weights.
type random struct{ endpoints []*endpoint }

func newRandom(_ *Service, se *session, _ poolKey, endpoints []*endpoint) picker {
	if se.slowStart {
		return &weightedRandom{endpoints, newAliasTable(endpoints, (*endpoint).slowStartFactor)}
	}
	return &random{endpoints}
}

func (r *random) pick(_ string, tried *Tried, _ time.Duration, _ bool) *endpoint {
	return r.endpoints[below(uint32(len(r.endpoints)), rand.Uint64())].unlessIn(tried)
}

// weightedRandom is random during a slow start.
type weightedRandom struct {
	endpoints []*endpoint
	table     aliasTable
}

func (r *weightedRandom) pick(_ string, tried *Tried, _ time.Duration, _ bool) *endpoint {
	return r.endpoints[r.table.draw(rand.Uint64())].unlessIn(tried)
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

// aliasTable draws indexes in proportion to weights, with the alias method of Walker and Vose. There is a slot of the
// same size for each index. If the weight of an index does not fill its slot, an index with a larger weight, the alias,
// fills the rest.
type aliasTable []slot

type slot struct {
	own   uint32 // the share of the slot that belongs to its own index, in units of 2^-32
	alias uint32
}

func newAliasTable(endpoints []*endpoint, weight func(*endpoint) float64) aliasTable {
	total := 0.0
	for _, e := range endpoints {
		total += weight(e)
	}
	left := make([]float64, len(endpoints)) // the weight that is not in the table yet, in slots
	var small, large []uint32               // the indexes that have less than one slot left, and the others
	for i, e := range endpoints {
		left[i] = weight(e) / total * float64(len(endpoints))
		if left[i] < 1 {
			small = append(small, uint32(i))
		} else {
			large = append(large, uint32(i))
		}
	}
	t := make(aliasTable, len(endpoints))
	for i := range t {
		t[i] = slot{own: math.MaxUint32, alias: uint32(i)}
	}
	for len(small) > 0 && len(large) > 0 { // Afterwards, the rest fills its own slots, except for rounding errors.
		i, alias := small[len(small)-1], large[len(large)-1]
		small = small[:len(small)-1]
		t[i] = slot{own: uint32(left[i] * (1 << 32)), alias: alias}
		left[alias] -= 1 - left[i]
		if left[alias] < 1 {
			small, large = append(small, alias), large[:len(large)-1]
		}
	}
	return t
}

func (t aliasTable) draw(random uint64) uint32 {
	high, low := bits.Mul64(random, uint64(len(t)))
	index, s := uint32(high), t[high]
	useAlias := uint32((int64(s.own) - 1 - int64(low>>32)) >> 63) // All bits are set if low is not in the own part.
	return index ^ (index^s.alias)&useAlias                       // A branch would be mispredicted often.
}
