package lb

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/registry"
)

// viewKey holds the parts of a [Query] that limit the candidates.
type viewKey struct{ zone, filter string }

// view divides the candidates that match a filter by their distance from a zone.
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
	if key.filter != "" {
		filter, err := registry.CompileFilter(key.filter)
		if err != nil {
			return &view{err: err}
		}
		if endpoints = s.subset(filter); len(endpoints) == 0 {
			return &view{err: s.noHealthyInstances(filter)}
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
		return &view{all: endpoints, near: s.newPool(poolKey{filter: key.filter}, endpoints)}
	}
	v := &view{all: endpoints, near: s.newPool(poolKey{filter: key.filter, zone: zone}, near)}
	v.far = new(s.newPool(poolKey{filter: key.filter, zone: zone, elsewhere: true}, far))
	// Assume that each zone makes as many calls as the others.
	v.stay = nearWeight / totalWeight * float64(len(zones)) * maxOverload
	return v
}

// viewFor returns the view for the zone and the filter of a query.
func (c *candidates) viewFor(q Query) *view {
	if q.Zone == "" && q.Filter == "" {
		return c.home
	}
	key := viewKey{cmp.Or(q.Zone, c.session.options.zone), q.Filter}
	if v, ok := c.views.Load(key); ok {
		return v.(*view)
	}
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	v, _ := c.views.LoadOrStore(key, c.session.newView(key))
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
