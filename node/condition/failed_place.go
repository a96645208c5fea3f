package condition

import (
	"cmp"
	"hash/maphash"
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

// place is a machine or a zone.
type place struct {
	kind api.PlaceKind
	name string
}

func placesOf(i *registry.Instance) []place {
	if i.Zone == "" {
		return []place{{api.PlaceMachine, i.Address}}
	}
	return []place{{api.PlaceMachine, i.Address}, {api.PlaceZone, i.Zone}}
}

var placeSeed = maphash.MakeSeed()

// places says where the instances of a service are.
type places struct {
	failed map[place]group
	sound  []uint64 // sorted hashes, which take less memory than the names
}

func locate(failed, sound []*registry.Instance) (p places) {
	byPlace := map[place][]*registry.Instance{}
	for _, i := range failed {
		for _, at := range placesOf(i) {
			byPlace[at] = append(byPlace[at], i)
		}
	}
	if len(byPlace) > 0 {
		p.failed = map[place]group{}
	}
	for at, instances := range byPlace {
		p.failed[place{at.kind, strings.Clone(at.name)}] = groupOf(instances)
	}
	for _, i := range sound {
		for _, at := range placesOf(i) {
			p.sound = append(p.sound, maphash.Comparable(placeSeed, at))
		}
	}
	slices.Sort(p.sound)
	p.sound = slices.Clone(slices.Compact(p.sound))
	return p
}

// failedPlace returns the place with the most failed instances, among those in which several services
// have failed and nothing works. It returns nil if there is none.
func (e *Evidence) failedPlace(decided map[string]*service, mayList func(service string) bool) *api.FailedPlace {
	failed := map[place]*api.FailedPlace{}
	for _, s := range decided {
		if !s.Condition.IsTrouble() || s.Cause == api.CauseNoHeartbeats { // The latter still serve calls.
			continue
		}
		for at, g := range s.roster.places.failed {
			p := cmp.Or(failed[at], &api.FailedPlace{Kind: at.kind, Name: at.name, Since: g.first})
			p.Services++
			p.Instances += g.count
			if g.first.Before(p.Since) {
				p.Since = g.first
			}
			failed[at] = p
		}
	}
	shared := map[uint64]*api.FailedPlace{}
	for at, p := range failed {
		if p.Services > 1 {
			shared[maphash.Comparable(placeSeed, at)] = p
		}
	}
	for s := range e.State.Services() {
		if len(shared) == 0 {
			break
		}
		if mayList(s.Name()) {
			for _, hash := range rosterOf(s).places.sound {
				delete(shared, hash)
			}
		}
	}
	if len(shared) == 0 {
		return nil
	}
	// A machine comes before a zone that has nothing else.
	return slices.MinFunc(slices.Collect(maps.Values(shared)), func(a, b *api.FailedPlace) int {
		return cmp.Or(cmp.Compare(b.Instances, a.Instances), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name))
	})
}
