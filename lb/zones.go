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
func (s *serviceState) newView(key viewKey, group string, endpoints []*endpoint) *view {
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
	hasChoice := len(near) > 0 && len(far) > 0
	if zone == "" || !hasChoice {
		return &view{
			all:  endpoints,
			near: s.newPool(poolKey{filter: key.filter, tag: key.tag, group: group}, endpoints),
		}
	}
	v := &view{
		all:  endpoints,
		near: s.newPool(poolKey{filter: key.filter, tag: key.tag, group: group, zone: zone}, near),
	}
	v.far = new(s.newPool(poolKey{filter: key.filter, tag: key.tag, group: group, zone: zone, elsewhere: true}, far))
	// Assume that each zone makes as many calls as the others.
	v.localShare = nearWeight / totalWeight * float64(len(zones)) * maxOverload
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
