package lb

import (
	"math"
	"math/rand/v2"
	"sort"
	"sync"
	"time"
)

// rotation is the position of round robin in a pool. It is kept while the endpoints change. Each pool has its own
// rotation: calls in one pool must not move the position in another.
type rotation struct {
	mu     sync.Mutex
	lastID string  // for round-robin
	point  float64 // for weighted; from 0 to below 1
}

func (s *session) rotation(pool poolKey, endpoints []*endpoint) *rotation {
	r := s.rotations[pool]
	if r == nil { // Clients that start together must not all begin with the same instance.
		r = &rotation{lastID: endpoints[rand.IntN(len(endpoints))].id, point: rand.Float64()}
		s.rotations[pool] = r
	}
	return r
}

// roundRobin chooses endpoints one after another, in the order of their IDs. It ignores weights.
type roundRobin struct {
	*rotation
	endpoints []*endpoint
}

func newRoundRobin(s *session, pool poolKey, endpoints []*endpoint) picker {
	return &roundRobin{s.rotation(pool, endpoints), endpoints}
}

// pick continues after the last ID. An index would prefer some endpoints if the list changes often.
func (r *roundRobin) pick(q Query, _ time.Duration) *endpoint {
	r.mu.Lock()
	defer r.mu.Unlock()
	next := sort.Search(len(r.endpoints), func(i int) bool { return r.endpoints[i].id > r.lastID })
	e := r.endpoints[next%len(r.endpoints)]
	r.lastID = e.id
	return e.unlessIn(q.Tried)
}

// weighted is a smooth weighted round robin. Each call moves a point on by the golden ratio. This sequence spreads evenly over the
// shares, however short it is.
type weighted struct {
	*rotation
	shares
}

func newWeighted(s *session, pool poolKey, endpoints []*endpoint) picker {
	return &weighted{s.rotation(pool, endpoints), newShares(endpoints)}
}

func (w *weighted) pick(q Query, _ time.Duration) *endpoint {
	w.mu.Lock()
	defer w.mu.Unlock()
	_, w.point = math.Modf(w.point + math.Phi)
	return w.endpoints[w.indexAt(w.point)].unlessIn(q.Tried)
}
