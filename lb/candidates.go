package lb

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/rendezvous"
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
	tag       string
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
		if e := p.picker.pick(q, now); e != nil && !q.Tried.Has(e.id) {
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

// viewKey holds the parts of a [Query] that limit the candidates.
type viewKey struct{ zone, filter, tag string }

// selector selects instances by a filter and a tag. Both are optional.
type selector struct {
	filter *registry.Filter
	tag    string
}

func (s selector) match(i *registry.Instance) bool {
	isTag := func(tag string) bool { return strings.EqualFold(tag, s.tag) }
	return (s.tag == "" || slices.ContainsFunc(i.Tags, isTag)) && (s.filter == nil || s.filter.Match(i))
}

func (s selector) String() string {
	var parts []string
	if s.tag != "" {
		parts = append(parts, fmt.Sprintf("the tag %q", s.tag))
	}
	if s.filter != nil {
		parts = append(parts, "the filter "+s.filter.String())
	}
	return strings.Join(parts, " and ")
}

// view divides the candidates that match a selector by their distance from a zone.
type view struct {
	all  []*endpoint
	err  error // why there are none
	near pool
	far  *pool   // nil without a preferred zone
	stay float64 // the share of the calls that use near
}

// maxOverload is how much more load than the average the instances of the preferred zone may get, before calls go
// elsewhere.
const maxOverload = 1.4

// newView returns the view for a key. Without instances in the zone, there is no preference. The caller must hold s.mu.
func (s *session) newView(key viewKey) *view {
	endpoints := s.home
	if len(endpoints) == 0 {
		return &view{err: s.emptyErr}
	}
	only := selector{tag: key.tag}
	if key.filter != "" {
		var err error
		if only.filter, err = registry.CompileFilter(key.filter); err != nil {
			return &view{err: err}
		}
	}
	if only != (selector{}) {
		if endpoints = s.subset(only); len(endpoints) == 0 {
			return &view{err: s.noHealthyInstances(only)}
		}
	}
	remaining := slices.DeleteFunc(slices.Clone(endpoints), func(e *endpoint) bool { return e.ejected })
	if slices.ContainsFunc(remaining, func(e *endpoint) bool { return e.breakerState() != breaker.Open }) {
		endpoints = remaining // Otherwise an instance that is ejected is better than none.
	}
	zone := key.zone
	var near, far []*endpoint
	var nearWeight, totalWeight float64
	zones := map[string]bool{}
	for _, e := range endpoints {
		z := e.instance.Load().Zone
		zones[z] = true
		totalWeight += e.weight()
		if z == zone {
			near = append(near, e)
			nearWeight += e.weight()
		} else {
			far = append(far, e)
		}
	}
	if zone == "" || len(near) == 0 || len(far) == 0 {
		return &view{all: endpoints, near: s.newPool(poolKey{filter: key.filter, tag: key.tag}, endpoints)}
	}
	v := &view{all: endpoints, near: s.newPool(poolKey{filter: key.filter, tag: key.tag, zone: zone}, near)}
	v.far = new(s.newPool(poolKey{filter: key.filter, tag: key.tag, zone: zone, elsewhere: true}, far))
	// Assume that each zone makes as many calls as the others.
	v.stay = nearWeight / totalWeight * float64(len(zones)) * maxOverload
	return v
}

// viewFor returns the view for the zone, the filter and the tag of a query.
func (c *candidates) viewFor(q Query) *view {
	if q.Zone == "" && q.Filter == "" && q.Tag == "" {
		return c.home
	}
	key := viewKey{cmp.Or(q.Zone, c.session.options.zone), q.Filter, strings.ToLower(q.Tag)}
	if v, ok := c.views.Load(key); ok {
		return v.(*view)
	}
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	created := c.session.newView(key)
	if created.err != nil && key.tag != "" {
		return created // Tags come from host names. Made-up ones must not use up memory.
	}
	v, _ := c.views.LoadOrStore(key, created)
	return v.(*view)
}

// pick chooses an endpoint that has not been tried. It returns nil if there is none.
func (v *view) pick(q Query, now time.Duration) *endpoint {
	if v.far == nil {
		return v.near.pick(q, now)
	}
	first, second := &v.near, v.far
	if rand.Float64() >= v.stay {
		first, second = second, first
	}
	if e := first.pick(q, now); e != nil {
		return e
	}
	return second.pick(q, now)
}

// rank sorts endpoints by their scores for a client, the highest first.
func rank(endpoints []*endpoint, clientID string) {
	client := rendezvous.Hash(clientID)
	score := func(e *endpoint) uint64 { return rendezvous.Score(client, rendezvous.Hash(e.id)) }
	slices.SortFunc(endpoints, func(a, b *endpoint) int {
		return cmp.Or(cmp.Compare(score(b), score(a)), cmp.Compare(a.id, b.id))
	})
}

// subset returns the best ranked endpoints that match, sorted by ID. They become members.
// The caller must hold s.mu.
func (s *session) subset(only selector) (list []*endpoint) {
	size := cmp.Or(s.options.subsetSize, len(s.healthy))
	for _, e := range s.healthy {
		if len(list) < size && only.match(e.instance.Load()) {
			list = append(list, e)
		}
	}
	slices.SortFunc(list, func(a, b *endpoint) int { return cmp.Compare(a.id, b.id) })
	for _, e := range list {
		if !e.member {
			e.member, s.members = true, append(s.members, e)
			s.wakeMaintenance() // Its ejection may end before the next deadline.
		}
	}
	return list
}
