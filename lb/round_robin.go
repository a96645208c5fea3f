package lb

import (
	"math"
	"math/bits"
	"math/rand/v2"
	"sort"
	"sync/atomic"
	"time"
)

// rotation is the position of round robin in a pool. It is kept while the endpoints change. Each pool has its own
// rotation: calls in one pool must not move the position in another.
type rotation struct {
	position padded[atomic.Int64]
	last     *roundRobin // guarded by Service.mu
}

func (se *session) rotation(pool poolKey) *rotation {
	r := se.rotations[pool]
	if r == nil {
		r = &rotation{}
		r.position.value.Store(rand.Int64()) // Clients that start together must not all begin with the same instance.
		se.rotations[pool] = r
	}
	return r
}

// roundRobin chooses endpoints one after another, in the order of their IDs. It ignores weights.
type roundRobin struct {
	position  *atomic.Int64
	offset    uint32 // added to the position
	endpoints []*endpoint
}

func newRoundRobin(_ *Service, se *session, pool poolKey, endpoints []*endpoint) picker {
	r := se.rotation(pool)
	if se.slowStart {
		return &weighted{position: &r.position.value, ranges: newRanges(endpoints, (*endpoint).slowStartFactor)}
	}
	next := &roundRobin{position: &r.position.value, endpoints: endpoints}
	if r.last != nil {
		// Continue after the last endpoint. If the endpoints change often, starting anywhere else would prefer some of
		// them.
		position := r.position.value.Load()
		last := r.last.at(position).id
		first := sort.Search(len(endpoints), func(i int) bool { return endpoints[i].id > last })
		n := uint32(len(endpoints))
		next.offset = uint32(first) + n - uint32(position+1)%n
	}
	r.last = next
	return next
}

func (r *roundRobin) at(position int64) *endpoint {
	return r.endpoints[(uint32(position)+r.offset)%uint32(len(r.endpoints))]
}

func (r *roundRobin) pick(_ string, tried *Tried, _ time.Duration, _ bool) *endpoint {
	return r.at(r.position.Add(1)).unlessIn(tried)
}

// weighted is a smooth weighted round robin. Each endpoint has a range of the 64-bit integers, in proportion to its
// weight. Each call moves on by the golden ratio of all integers. This sequence spreads evenly over the ranges, however
// short it is.
type weighted struct {
	position *atomic.Int64
	ranges   ranges
}

const goldenRatio = 0x9E3779B97F4A7C15 // of 2^64

func newWeighted(_ *Service, se *session, pool poolKey, endpoints []*endpoint) picker {
	return &weighted{position: &se.rotation(pool).position.value, ranges: newRanges(endpoints, (*endpoint).weight)}
}

func (w *weighted) pick(_ string, tried *Tried, _ time.Duration, _ bool) *endpoint {
	return w.ranges.endpoints[w.ranges.find(uint64(w.position.Add(1))*goldenRatio)].unlessIn(tried)
}

// ranges divides the 64-bit integers among endpoints. An index finds the range of an integer in constant time on
// average.
type ranges struct {
	endpoints []*endpoint
	last      []uint64 // the last integer of each endpoint
	index     []uint32 // divides the integers into equal parts; has the endpoint of the first integer of each part
}

// newRanges returns ranges in proportion to weights, which must be positive.
func newRanges(endpoints []*endpoint, weight func(*endpoint) float64) ranges {
	r := ranges{endpoints: endpoints, last: make([]uint64, len(endpoints)), index: make([]uint32, len(endpoints))}
	total := 0.0
	for _, e := range endpoints {
		total += weight(e)
	}
	sum := 0.0
	for i, e := range endpoints {
		sum += weight(e)
		r.last[i] = math.MaxUint64
		if share := sum / total; share < 1 && i < len(endpoints)-1 {
			r.last[i] = uint64(share * (1 << 64))
		}
	}
	owner := uint32(0)
	for part := range r.index {
		first, _ := bits.Div64(uint64(part), 0, uint64(len(endpoints)))
		for r.last[owner] < first {
			owner++
		}
		r.index[part] = owner
	}
	return r
}

// find returns the index of the endpoint whose range has an integer.
func (r *ranges) find(x uint64) uint32 {
	part, _ := bits.Mul64(x, uint64(len(r.index)))
	owner := r.index[part]
	for x > r.last[owner] {
		owner++
	}
	return owner
}
