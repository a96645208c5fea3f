// Package rostertest draws random changes of a small service, for tests of code that follows
// changes. There are so few values that instances often share an address, a version, a zone or a
// weight.
package rostertest

import (
	"slices"
	"strings"
	"time"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/registry"
)

// IDs returns the sorted IDs that an instance can have.
func IDs() []string { return strings.Split("abcdefgh", "") }

// DrawChanges returns IDs to remove, and instances to add or replace.
func DrawChanges(t *rapid.T) (removed []string, added []*registry.Instance) {
	ids := rapid.SliceOfNDistinct(rapid.SampledFrom(IDs()), 0, 4, rapid.ID).Draw(t, "changed")
	for _, id := range ids {
		if draw(t, "removed", false, false, true) {
			removed = append(removed, id)
		} else {
			added = append(added, drawInstance(t, id))
		}
	}
	return removed, added
}

func draw[T any](t *rapid.T, label string, values ...T) T {
	return rapid.SampledFrom(values).Draw(t, label)
}

func drawInstance(t *rapid.T, id string) *registry.Instance {
	i := &registry.Instance{
		Service:     "payments",
		ID:          id,
		Address:     "10.0.0.1",
		Port:        draw(t, "port", 1+slices.Index(IDs(), id), 1, 2),
		Zone:        draw(t, "zone", "east", "west", ""),
		Weight:      draw(t, "weight", 100, 1, 300),
		Tags:        draw(t, "tags", nil, []string{"primary"}),
		Status:      draw(t, "status", registry.Healthy, registry.Healthy, registry.Unhealthy),
		Identity:    draw(t, "identity", true, false),
		ConsulAPI:   draw(t, "consul", false, true),
		Incarnation: draw[uint64](t, "incarnation", 1, 2),
	}
	if version := draw(t, "version", "v1", "v2", "v3", "", "none"); version != "none" {
		i.Metadata = map[string]string{"version": version}
	}
	return i
}

// DrawNextPolicy usually returns the current policy, and sometimes another. Either can be nil.
func DrawNextPolicy(t *rapid.T, current *registry.Policy) *registry.Policy {
	if draw(t, "same policy", true, true, true, false) {
		return current
	}
	rollouts := registry.Rollouts{
		{Version: "v1", State: registry.RolloutPromoted},
		{Version: "v2", State: registry.RolloutRolledBack},
		{Version: "v3", State: registry.RolloutRunning},
	}
	return draw(t, "policy",
		nil,
		&registry.Policy{Split: registry.Split{"v1": 10}, PinHeader: "Pin"},
		&registry.Policy{Split: registry.Split{"v1": 0, "v2": 50}},
		&registry.Policy{AutoRollout: new(registry.Duration(time.Minute)), Rollouts: rollouts},
		&registry.Policy{Access: &registry.Access{Enforce: true}},
	)
}
