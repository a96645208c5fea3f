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
	"github.com/musterhq/muster/registry"
)

// A call finds its instance by narrowing the endpoints of a service in steps:
//
//  1. The [candidates] are what the [serviceState] has last published. They are replaced whenever
//     the instances, the ejections or the circuit breakers change, so calls only read them.
//  2. A [selection] holds the candidates that match the filter and the tag of the call.
//  3. A [group] is the part of a selection that has one share of the traffic split; see split.go.
//  4. The [view] of a group divides it into the preferred zone and the other zones; see zones.go.
//  5. A [pool] holds those endpoints of one such part whose circuit breakers are closed.
//  6. The [picker] of the pool applies the strategy; see strategy.go.
//
// The lists of each step are those of an [endpointSet], so that publishing them does not read every
// endpoint.
//
// skip_open_breakers.go and last_resort.go handle the endpoints that are in no pool. When the call
// has an outcome, call_result.go updates the measurements and the circuit breaker of its endpoint.

// candidates are the endpoints that calls can use.
// They are immutable, except for the measurements of the endpoints.
type candidates struct {
	home    *selection // for queries without a zone, a filter or a tag
	others  sync.Map   // viewKey to *selection: what other queries have asked for
	ejected int        // instances that are no candidates because they are ejected
	service *serviceState
	next    *registry.Change // makes the candidates outdated; nil unless the source is [Local]
}

// pool is a list of endpoints with the state of the strategy for them.
type pool struct {
	endpoints []*endpoint // without those whose circuit breakers are not closed
	picker    picker      // nil if there are no endpoints
}

// poolKey identifies a pool while its endpoints change.
type poolKey struct {
	filter    string
	tag       string
	group     string // empty unless a policy divides the endpoints
	zone      string // empty for all zones
	elsewhere bool   // all zones except this one
}

// publish updates the ejections and publishes the candidates that result.
// The caller must hold s.mu.
func (s *serviceState) publish() {
	s.relist()
	s.updateEjections(s.balancer.now())
	c := &candidates{ejected: len(s.ejectedEndpoints()), service: s, next: s.snapshot.Next}
	c.home = s.newSelection(viewKey{zone: s.options.zone})
	s.candidates.Store(c)
}

func (s *serviceState) newPool(key poolKey, set *endpointSet) pool {
	closed := set.where(criterion{name: "closed"}, func(m *member) bool { return m.breaker == breaker.Closed })
	if len(closed.endpoints) == 0 {
		return pool{}
	}
	return pool{closed.endpoints, s.balancer.strategy.newPicker(s, key, closed)}
}

// maxPicks is how often a strategy chooses again if its choice can't be used, before all endpoints
// are searched.
const maxPicks = 4

func (p *pool) pick(q *Query, now time.Duration) *endpoint {
	if p.picker == nil {
		return nil
	}
	// The endpoints of a pool have the same version and distance, so only a key is a reason to
	// wait.
	if len(q.Connecting) > 0 && p.endpoints[0].service.affinityKey(q) == "" {
		if e := p.pick(new(q.WithoutConnecting()), now); e != nil {
			return e
		}
	}
	for range maxPicks {
		if e := p.picker.pick(*q, now); e != nil && !q.Tried.Has(e.id) {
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
	hasTag := s.tag == "" || slices.ContainsFunc(i.Tags, isTag)
	if !hasTag {
		return false
	}
	return s.filter == nil || s.filter.Match(i)
}

func (s selector) String() string {
	var parts []string
	if s.tag != "" {
		parts = append(parts, fmt.Sprintf("tag %q", s.tag))
	}
	if s.filter != nil {
		parts = append(parts, "filter "+s.filter.String())
	}
	return strings.Join(parts, " and ")
}

// newSelection returns the candidates for a key. The caller must hold s.mu.
func (s *serviceState) newSelection(key viewKey) *selection {
	if len(s.endpoints) == 0 {
		return &selection{err: fmt.Errorf("%w: %q", registry.ErrServiceNotFound, s.name)}
	}
	if len(s.healthy.endpoints) == 0 {
		return &selection{err: s.noHealthyInstances(selector{filter: s.options.compiledFilter})}
	}
	only := selector{tag: key.tag}
	if key.filter != "" {
		var err error
		if only.filter, err = registry.CompileFilter(key.filter); err != nil {
			return &selection{err: err}
		}
	}
	selected := criterion{"selector", viewKey{filter: key.filter, tag: key.tag}}
	matching := s.healthy.where(selected, func(m *member) bool { return only.match(m.instance) })
	if len(matching.endpoints) == 0 {
		delete(s.healthy.divisions, selected) // The tag may be made up; see [candidates.selectionFor].
		return &selection{err: s.noHealthyInstances(only)}
	}
	return s.groupByVersion(key, matching)
}

// selectionFor returns the candidates for the zone, the filter and the tag of a query.
func (c *candidates) selectionFor(q *Query) *selection {
	usesDefaults := q.Zone == "" && q.Filter == "" && q.Tag == ""
	if usesDefaults {
		return c.home
	}
	key := viewKey{cmp.Or(q.Zone, c.service.options.zone), q.Filter, strings.ToLower(q.Tag)}
	if v, ok := c.others.Load(key); ok {
		return v.(*selection)
	}
	c.service.mu.Lock()
	defer c.service.mu.Unlock()
	created := c.service.newSelection(key)
	if created.err != nil && key.tag != "" {
		return created // Tags come from host names. Made-up ones must not use up memory.
	}
	v, _ := c.others.LoadOrStore(key, created)
	return v.(*selection)
}
