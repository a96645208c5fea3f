package weight_test

import (
	"slices"
	"testing"

	"github.com/musterhq/muster/internal/registry/weight"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registry"
)

func TestScale(t *testing.T) {
	native := func(w int) *registry.Instance { return &registry.Instance{Weight: w} }
	registered := func(w int) *registry.Instance { return &registry.Instance{Weight: w, ConsulAPI: true} }
	copied := func(from registrar.RegistryKind, w int) *registry.Instance {
		return &registry.Instance{Weight: w, Metadata: map[string]string{registrar.OwnerKey: from.Owner("dc1")}}
	}
	type instances = []*registry.Instance
	for name, c := range map[string]struct {
		instances instances
		want      []int
	}{
		"defaults":         {instances{registered(1), copied(registrar.Consul, 1), native(100)}, []int{100, 100, 100}},
		"mean":             {instances{registered(1), native(20), native(81)}, []int{51, 20, 81}},
		"only Consul":      {instances{registered(1), registered(1)}, []int{1, 1}},
		"explicit weight":  {instances{registered(1), copied(registrar.Consul, 5), native(100)}, []int{1, 5, 100}},
		"native weight 1":  {instances{native(1), native(100)}, []int{1, 100}},
		"other registries": {instances{copied(registrar.Kubernetes, 1), native(100)}, []int{1, 100}},
	} {
		scale := weight.ScaleOf(slices.Values(c.instances))
		var got []int
		for _, i := range c.instances {
			stored := i.Weight
			got = append(got, scale.Apply(i).Weight)
			if i.Weight != stored {
				t.Errorf("%s: Apply has changed its argument", name)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestWarningWeightFitsIntoAnSRVRecord(t *testing.T) {
	for stored, want := range map[int]int{0: 0, 1: 100, 1000: 65535} {
		i := &registry.Instance{Weight: 1, ConsulAPI: true, Consul: &registry.Consul{WarningWeight: stored}}
		if got := weight.Scale(100).Apply(i).Consul.WarningWeight; got != want || i.Consul.WarningWeight != stored {
			t.Errorf("got %d and left %d, want %d and %d", got, i.Consul.WarningWeight, want, stored)
		}
	}
}
