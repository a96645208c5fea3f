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
	home    view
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

// publish updates ejections and weights and publishes the candidates that result. The caller must hold s.mu.
func (s *Service) publish(se *session, now time.Duration) {
	s.updateEjections(se, now)
	se.slowStart = false
	for _, e := range se.members {
		e.updateWeight(now, &s.balancer.options)
		se.slowStart = se.slowStart || e.slowStartBegan > 0
	}
	c := &candidates{ejected: s.updatePanic(se), session: se, next: se.next}
	c.home = *s.newView(se, viewKey{zone: s.balancer.options.zone})
	s.candidates.Store(c)
}

func (s *Service) newPool(se *session, key poolKey, endpoints []*endpoint) pool {
	p := pool{endpoints: endpoints}
	if s.balancer.options.breaker != nil {
		p.endpoints = make([]*endpoint, 0, len(endpoints))
		for _, e := range endpoints {
			switch e.breaker.State() {
			case breaker.Closed:
				p.endpoints = append(p.endpoints, e)
			case breaker.HalfOpen:
				p.halfOpen = append(p.halfOpen, e)
			}
		}
	}
	if len(p.endpoints) > 0 {
		p.picker = s.strategy.newPicker(s, se, key, p.endpoints)
	}
	return p
}

// maxPicks is how often a strategy chooses again if its choice can't be used, before all endpoints are searched.
const maxPicks = 4

func (p *pool) pick(key string, tried *Tried, now time.Duration, stream bool) *endpoint {
	if p.picker == nil {
		return nil
	}
	for range maxPicks {
		if e := p.picker.pick(key, tried, now, stream); e != nil || tried.Len() == 0 {
			return e
		}
	}
	start := rand.IntN(len(p.endpoints))
	for n := range p.endpoints {
		if e := p.endpoints[(start+n)%len(p.endpoints)]; !tried.Has(e.id) {
			return e
		}
	}
	return nil
}
