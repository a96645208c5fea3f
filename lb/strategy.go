package lb

import (
	"fmt"
	"math"
	"math/rand/v2"
	"sort"
	"strings"
	"sync"
	"time"
)

// strategy creates the picker for a set of endpoints. The caller must hold s.mu.
type strategy struct {
	name      string
	newPicker func(s *serviceState, pool poolKey, set *endpointSet) picker
}

var strategies = []strategy{
	{"adaptive", newAdaptive},
	{"round-robin", newRoundRobin},
	{"random", newRandom},
	{"weighted", newWeighted},
	{"least-connections", newLeastConnections},
	{rendezvousName, newRendezvous},
}

// picker is a strategy for one list of endpoints. It is safe for concurrent use. If the call has
// tried endpoints, its method can return one of them or nil, even if there are others.
type picker interface {
	pick(q Query, now time.Duration) *endpoint
}

// Strategies returns the names of the available load-balancing strategies. The first name in the
// list is the default strategy of package client/mesh.
func Strategies() (names []string) {
	for _, s := range strategies {
		names = append(names, s.name)
	}
	return names
}

func strategyByName(name string) (strategy, error) {
	for _, s := range strategies {
		if s.name == name {
			return s, nil
		}
	}
	known := strings.Join(Strategies(), ", ")
	return strategy{}, fmt.Errorf("%w: unknown strategy %q: must be one of %s", ErrInvalid, name, known)
}

// rotation is the position of round robin in a pool. It is kept while the endpoints change. Each
// pool has its own rotation: calls in one pool must not move the position in another.
type rotation struct {
	mu     sync.Mutex
	lastID string  // for round-robin
	point  float64 // for weighted; from 0 to below 1
}

func (s *serviceState) rotation(pool poolKey, endpoints []*endpoint) *rotation {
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

func newRoundRobin(s *serviceState, pool poolKey, set *endpointSet) picker {
	return &roundRobin{s.rotation(pool, set.endpoints), set.endpoints}
}

// pick continues after the last ID. An index would prefer some endpoints if the list changes often.
func (r *roundRobin) pick(_ Query, _ time.Duration) *endpoint {
	r.mu.Lock()
	defer r.mu.Unlock()
	next := sort.Search(len(r.endpoints), func(i int) bool { return r.endpoints[i].id > r.lastID })
	e := r.endpoints[next%len(r.endpoints)]
	r.lastID = e.id
	return e
}

// weighted is a smooth weighted round robin. Each call moves a point on by the golden ratio. This
// sequence spreads evenly over the shares, however short it is.
type weighted struct {
	*rotation
	shares
}

func newWeighted(s *serviceState, pool poolKey, set *endpointSet) picker {
	return &weighted{s.rotation(pool, set.endpoints), newShares(set)}
}

func (w *weighted) pick(_ Query, _ time.Duration) *endpoint {
	w.mu.Lock()
	defer w.mu.Unlock()
	_, w.point = math.Modf(w.point + math.Phi)
	return w.endpoints[w.indexAt(w.point)]
}

// random chooses endpoints with equal probability. It ignores weights.
type random []*endpoint

func newRandom(_ *serviceState, _ poolKey, set *endpointSet) picker { return random(set.endpoints) }

func (r random) pick(_ Query, _ time.Duration) *endpoint {
	return r[rand.IntN(len(r))]
}

// sample fills a buffer with different endpoints, or returns all if there are fewer. It begins with
// the one at the index first. The rest of the list is divided into equal parts, and one endpoint is
// drawn from each. So a sample spreads over a long list: neighbors often fail together, for example
// during a rollout.
func sample(buffer, endpoints []*endpoint, first int) []*endpoint {
	size := min(len(buffer), len(endpoints))
	buffer[0] = endpoints[first]
	for n := range size - 1 {
		part := (len(endpoints) - 1) / (size - 1)
		buffer[n+1] = endpoints[(first+1+n*part+rand.IntN(part))%len(endpoints)]
	}
	return buffer[:size]
}

// leastConnectionsSample is how many endpoints are compared.
// If all were, many clients would choose the same one.
const leastConnectionsSample = 16

// leastConnections chooses the endpoint with the fewest calls in flight in proportion to its
// weight.
//
// The first endpoint of a sample is drawn by weight, and chosen if others are equally loaded. So
// weights have an effect even if there are no calls in flight.
type leastConnections struct{ shares }

func newLeastConnections(_ *serviceState, _ poolKey, set *endpointSet) picker {
	return &leastConnections{newShares(set)}
}

func (l *leastConnections) pick(q Query, now time.Duration) (best *endpoint) {
	lowest := math.Inf(1)
	compared := sample(make([]*endpoint, leastConnectionsSample), l.endpoints, l.indexAt(rand.Float64()))
	for _, e := range competitors(compared, q.Tried, now) {
		if load := float64(e.inFlight.load(q.Stream)) / e.weight(); load < lowest && !q.Tried.Has(e.id) {
			best, lowest = e, load
		}
	}
	return best
}
