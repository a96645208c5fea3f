package lb

import (
	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/registry"
)

// The candidates are published after each change, and divide the endpoints by filter, version,
// zone, ejection, circuit breaker and weight. Reading every endpoint for that would take
// milliseconds in a large service. So a set remembers how it was divided, and passes each change on
// to its parts.

// endpointSet holds some of the healthy endpoints of a service. The lock of the service guards it.
type endpointSet struct {
	endpoints []*endpoint // sorted by ID; a change replaces the slice, so calls can read it without a lock
	divisions map[criterion]division
}

// member is all that decides to which sets an endpoint belongs. It is immutable.
type member struct {
	endpoint *endpoint
	instance *registry.Instance
	ejected  bool
	breaker  breaker.State
}

func (m *member) equals(other *member) bool {
	if m == nil || other == nil {
		return m == other
	}
	return *m == *other
}

// move is a change of one endpoint, as one set sees it. nil stands for the outside of the set.
type move struct{ from, to *member }

// criterion identifies a way to divide a set. Equal criteria must divide it alike.
type criterion struct {
	name     string
	argument any // comparable; can be nil
}

// relist updates the sets for the endpoints in s.changed. The caller must hold s.mu.
func (s *serviceState) relist() {
	var moves []move
	for _, e := range s.changed {
		if current := s.memberOf(e); !current.equals(e.listed) {
			moves = append(moves, move{e.listed, current})
			e.listed = current
		}
	}
	s.changed = nil
	if len(moves) > 0 {
		s.healthy.apply(moves, nil)
	}
}

// memberOf returns nil for an endpoint that belongs to no set.
func (s *serviceState) memberOf(e *endpoint) *member {
	i := e.instance.Load()
	isHealthy := i.Discoverable() && selector{filter: s.options.compiledFilter}.match(i)
	if !isHealthy || s.endpoints[e.id] != e {
		return nil
	}
	return &member{endpoint: e, instance: i, ejected: e.ejected, breaker: e.breakerState()}
}

// apply updates the set and its parts. whole is the updated list of the set that this one is a part
// of, or nil. Most divisions have only one part, which then shares that list.
func (s *endpointSet) apply(moves []move, whole []*endpoint) {
	var removed []string
	var added []*endpoint
	for _, m := range moves {
		switch {
		case m.from == nil:
			added = append(added, m.to.endpoint)
		case m.to == nil:
			removed = append(removed, m.from.endpoint.id)
		}
	}
	if len(s.endpoints)+len(added)-len(removed) == len(whole) {
		s.endpoints = whole
	} else {
		s.endpoints = roster.Replace(s.endpoints, removed, added, func(e *endpoint) string { return e.id })
	}
	for c, d := range s.divisions {
		if d.apply(moves, s.endpoints) > maxUnusedUpdates {
			delete(s.divisions, c)
		}
	}
}

// maxUnusedUpdates is how often a division is updated after its last use. By then, dividing the set
// again would have been about as cheap.
const maxUnusedUpdates = 64

// division is a [divisionBy] with any type of key.
type division interface {
	// apply is like [endpointSet.apply]. It returns the number of updates since the last use.
	apply(moves []move, whole []*endpoint) (unusedUpdates int)
}

type divisionBy[K comparable] struct {
	keyOf         func(*member) K
	parts         map[K]*endpointSet // none is empty
	unusedUpdates int
}

func (d *divisionBy[K]) apply(moves []move, whole []*endpoint) int {
	for key, moves := range d.divide(moves) {
		if d.parts[key] == nil {
			d.parts[key] = &endpointSet{}
		}
		d.parts[key].apply(moves, whole)
		if len(d.parts[key].endpoints) == 0 {
			delete(d.parts, key)
		}
	}
	d.unusedUpdates++
	return d.unusedUpdates
}

// divide returns the moves as each part sees them.
func (d *divisionBy[K]) divide(moves []move) map[K][]move {
	byKey := map[K][]move{}
	add := func(key K, m move) { byKey[key] = append(byKey[key], m) }
	for _, m := range moves {
		switch {
		case m.from == nil:
			add(d.keyOf(m.to), m)
		case m.to == nil, d.keyOf(m.from) == d.keyOf(m.to):
			add(d.keyOf(m.from), m)
		default:
			add(d.keyOf(m.from), move{from: m.from})
			add(d.keyOf(m.to), move{to: m.to})
		}
	}
	return byKey
}

// by divides the set by a key, which must depend only on the member and the criterion. The caller
// must not modify the result, nor keep it after it has released the lock.
func (s *endpointSet) by[K comparable](c criterion, keyOf func(*member) K) map[K]*endpointSet {
	d, exists := s.divisions[c].(*divisionBy[K])
	if !exists {
		d = &divisionBy[K]{keyOf: keyOf, parts: map[K]*endpointSet{}}
		moves := make([]move, len(s.endpoints))
		for n, e := range s.endpoints {
			moves[n].to = e.listed
		}
		d.apply(moves, s.endpoints)
		if s.divisions == nil {
			s.divisions = map[criterion]division{}
		}
		s.divisions[c] = d
	}
	d.unusedUpdates = 0
	return d.parts
}

// where is like [endpointSet.by], and returns the part that matches. That can be empty.
func (s *endpointSet) where(c criterion, matches func(*member) bool) *endpointSet {
	if part := s.by(c, matches)[true]; part != nil {
		return part
	}
	return &endpointSet{}
}
