package catalog

import (
	"slices"
	"testing"

	"github.com/musterhq/muster/registry"
)

func TestVersionsScaleWeightsOnlyWithAPolicy(t *testing.T) {
	instances := slices.Values([]*registry.Instance{
		{ID: "a", Status: registry.Healthy, Weight: 1, ConsulAPI: true},
		{ID: "b", Status: registry.Healthy, Weight: 100, Metadata: map[string]string{"version": "2"}},
	})
	if got := countVersions(&registry.Policy{}, instances)[""].Weight; got != 100 {
		t.Errorf("got the weight %d, want 100", got)
	}
	if got := countVersions(nil, instances)[""].Weight; got != 1 {
		t.Errorf("got the weight %d for command version 1, want 1", got)
	}
}
