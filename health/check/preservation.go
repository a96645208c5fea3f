package check

import (
	"maps"
	"time"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/history"
)

// removalWindow is the time in which timeouts may take out at most a fifth of a group.
const removalWindow = time.Minute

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
	size    int                  // instances in discovery, and those in removed
	index   uint64               // of the state in which they were counted
}

func newRemovals(history func(service, id string, upTo uint64) []*history.Transition) *removals {
	return &removals{history: history, loaded: map[string]bool{}, groups: map[removalGroup]*groupRemovals{}}
}

// add records that an instance is taken out. If that would exceed the limit, add returns the limit instead of 0, unless
// force is set.
func (r *removals) add(state *catalog.State, i *registry.Instance, now time.Time, force bool) (limit int) {
	r.clean(state, now)
	r.load(state, i.Service, now)
	g := r.group(i)
	before := len(g.removed)
	maps.DeleteFunc(g.removed, func(_ string, at time.Time) bool { return now.Sub(at) >= removalWindow })
	removed := len(g.removed)
	if g.index != state.Index() || removed != before {
		g.size, g.index = 0, state.Index()
		for other := range state.Service(i.Service).Instances() {
			if _, wasRemoved := g.removed[other.ID]; other.Zone == i.Zone && (wasRemoved || other.Discoverable()) {
				g.size++
			}
		}
	}
	limit = max(g.size/5, 1)
	if _, again := g.removed[i.ID]; !again {
		removed++
	}
	if removed > limit && !force {
		return limit
	}
	g.removed[i.ID] = now
	return 0
}

// clean forgets services that are gone and groups without recent removals, at most once in a window.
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

// load reads what earlier leaders have taken out of a service.
func (r *removals) load(state *catalog.State, service string, now time.Time) {
	if r.loaded[service] {
		return
	}
	r.loaded[service] = true
	for i := range state.Service(service).Instances() {
		for _, t := range r.history(service, i.ID, state.Index()) {
			if t.Cause.Rule == history.RuleCheckTimeout && t.To == history.ConditionUnhealthy {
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
	k := removalGroup{i.Service, i.Zone}
	if r.groups[k] == nil {
		r.groups[k] = &groupRemovals{removed: map[string]time.Time{}}
	}
	return r.groups[k]
}
