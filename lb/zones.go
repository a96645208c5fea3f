package lb

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/musterhq/muster/breaker"
)

// view divides the candidates of a group by their distance from a zone.
type view struct {
	all        []*endpoint // not empty
	near       pool
	far        *pool   // nil without a preferred zone
	localShare float64 // the share of the calls that use near
}

// maxOverload is how much more load than the average the instances of the preferred zone may get,
// before calls go elsewhere.
const maxOverload = 1.4

// newView returns the view of a group. Without instances in the zone, there is no preference.
// The caller must hold s.mu.
func (s *serviceState) newView(key viewKey, group string, set *endpointSet) *view {
	remaining := set.where(criterion{name: "not ejected"}, func(m *member) bool { return !m.ejected })
	if slices.ContainsFunc(remaining.endpoints, func(e *endpoint) bool { return e.listed.breaker != breaker.Open }) {
		set = remaining // Otherwise an instance that is ejected is better than none.
	}
	pool := poolKey{filter: key.filter, tag: key.tag, group: group}
	var zones map[string]*endpointSet
	if key.zone != "" {
		zones = set.by(criterion{name: "zone"}, func(m *member) string { return m.instance.Zone })
	}
	near := zones[key.zone]
	if hasChoice := near != nil && len(zones) > 1; !hasChoice {
		return &view{all: set.endpoints, near: s.newPool(pool, set)}
	}
	pool.zone = key.zone
	v := &view{all: set.endpoints, near: s.newPool(pool, near)}
	pool.elsewhere = true
	far := set.where(criterion{"other zones", key.zone}, func(m *member) bool { return m.instance.Zone != key.zone })
	v.far = new(s.newPool(pool, far))
	// Assume that each zone makes as many calls as the others.
	v.localShare = near.weight() / (near.weight() + far.weight()) * float64(len(zones)) * maxOverload
	return v
}

// pick chooses an endpoint that has not been tried. It returns nil if there is none.
func (v *view) pick(q *Query, now time.Duration) *endpoint {
	if v.far == nil {
		return v.near.pick(q, now)
	}
	first, second := &v.near, v.far
	if rand.Float64() >= v.localShare {
		first, second = second, first
	}
	if e := first.pick(q, now); e != nil {
		return e
	}
	return second.pick(q, now)
}
