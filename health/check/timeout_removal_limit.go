package check

import (
	"maps"
	"time"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/history"
)

// Within removalWindow, timeouts may take out at most one in removalDivisor of the instances that a
// service has in a zone.
const (
	removalWindow  = time.Minute
	removalDivisor = 5
)

// removals limits how many instances timeouts take out of a service and zone.
type removals struct {
	history func(service, id string, upTo uint64) []*history.Transition
	loaded  map[string]bool // services whose history was read
	groups  map[removalGroup]*groupRemovals
	cleaned time.Time
}

type removalGroup struct{ service, zone string }

type groupRemovals struct {
	removed map[string]time.Time // by instance ID
	size    int                  // how many instances are in discovery or in removed
	index   uint64               // the index of the state in which size was counted
}

func newRemovals(history func(service, id string, upTo uint64) []*history.Transition) *removals {
	return &removals{history: history, loaded: map[string]bool{}, groups: map[removalGroup]*groupRemovals{}}
}

// add records that a timeout takes an instance out of discovery, and returns true. If that would
// exceed the limit, add records nothing and returns false. With force, the limit does not apply.
func (r *removals) add(state *catalog.State, i *registry.Instance, now time.Time, force bool) bool {
	r.clean(state, now)
	r.load(state, i.Service, now)

	g := r.group(i)
	before := len(g.removed)
	maps.DeleteFunc(g.removed, func(_ string, at time.Time) bool { return now.Sub(at) >= removalWindow })
	removed := len(g.removed)
	if g.index != state.Index() || removed != before {
		g.size = 0
		g.index = state.Index()
		for other := range state.Service(i.Service).Instances() {
			if other.Zone != i.Zone {
				continue
			}
			if _, wasRemoved := g.removed[other.ID]; wasRemoved || other.Discoverable() {
				g.size++
			}
		}
	}

	limit := max(g.size/removalDivisor, 1)
	if _, again := g.removed[i.ID]; !again {
		removed++
	}
	if removed > limit && !force {
		return false
	}
	g.removed[i.ID] = now
	return true
}

// clean forgets services that are gone and groups without recent removals, at most once in a
// window.
func (r *removals) clean(state *catalog.State, now time.Time) {
	if now.Sub(r.cleaned) < removalWindow {
		return
	}
	r.cleaned = now
	maps.DeleteFunc(r.loaded, func(service string, _ bool) bool { return state.Service(service) == nil })
	maps.DeleteFunc(r.groups, func(_ removalGroup, g *groupRemovals) bool {
		for _, at := range g.removed {
			if now.Sub(at) < removalWindow {
				return false
			}
		}
		return true
	})
}

// load reads from the history which instances of a service were taken out by timeouts under earlier
// leaders.
func (r *removals) load(state *catalog.State, service string, now time.Time) {
	if r.loaded[service] {
		return
	}
	r.loaded[service] = true
	for i := range state.Service(service).Instances() {
		for _, t := range r.history(service, i.ID, state.Index()) {
			if t.Cause.Code == history.CauseCheckTimeout && t.To == history.ConditionUnhealthy {
				at := time.Unix(0, t.Time)
				if at.After(now) {
					at = now // The clock of the earlier leader was ahead.
				}
				r.group(i).removed[i.ID] = at
				break
			}
		}
	}
}

func (r *removals) group(i *registry.Instance) *groupRemovals {
	k := removalGroup{service: i.Service, zone: i.Zone}
	if r.groups[k] == nil {
		r.groups[k] = &groupRemovals{removed: map[string]time.Time{}}
	}
	return r.groups[k]
}
