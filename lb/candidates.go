package lb

import (
	"math/rand/v2"
	"sync"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/registry"
)

// candidates are the endpoints that calls can use. They are immutable, except for the measurements of the endpoints.
type candidates struct {
	home    *view
	views   sync.Map // viewKey to *view: the other views that queries have asked for
	ejected int      // instances that are no candidates because they are ejected
	session *session
	next    *registry.Change // makes the candidates outdated; nil without a [Snapshotter]
}

// pool is a list of endpoints with the state of the strategy for them.
type pool struct {
	endpoints []*endpoint // without those whose circuit breakers are not closed
	picker    picker      // nil if there are no endpoints
	halfOpen  []*endpoint
}

// poolKey identifies a pool while its endpoints change.
type poolKey struct {
	filter    string
	zone      string // empty for all zones
	elsewhere bool   // all zones except this one
}

// publish updates the ejections and publishes the candidates that result. The caller must hold s.mu.
func (s *session) publish() {
	c := &candidates{ejected: s.updateEjections(s.balancer.now()), session: s, next: s.next}
	c.home = s.newView(viewKey{zone: s.options.zone})
	s.candidates.Store(c)
}

func (s *session) newPool(key poolKey, endpoints []*endpoint) pool {
	var p pool
	for _, e := range endpoints {
		switch e.breakerState() {
		case breaker.Closed:
			p.endpoints = append(p.endpoints, e)
		case breaker.HalfOpen:
			p.halfOpen = append(p.halfOpen, e)
		}
	}
	if len(p.endpoints) > 0 {
		p.picker = s.balancer.strategy.newPicker(s, key, p.endpoints)
	}
	return p
}

// maxPicks is how often a strategy chooses again if its choice can't be used, before all endpoints are searched.
const maxPicks = 4

func (p *pool) pick(q Query, now time.Duration) *endpoint {
	if p.picker == nil {
		return nil
	}
	for range maxPicks {
		if e := p.picker.pick(q, now); e != nil || q.Tried.Len() == 0 {
			return e
		}
	}
	start := rand.IntN(len(p.endpoints))
	for n := range p.endpoints {
		if e := p.endpoints[(start+n)%len(p.endpoints)]; !q.Tried.Has(e.id) {
			return e
		}
	}
	return nil
}
