package roster

import (
	"maps"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/registry/eligible"
	"github.com/musterhq/muster/internal/registry/weight"
	"github.com/musterhq/muster/internal/testutil/rostertest"
	"github.com/musterhq/muster/registry"
)

func TestListsAgreeWithAMap(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var list List
		var healthy Subset
		model := map[string]*registry.Instance{}
		for range 20 {
			removed, added := rostertest.DrawChanges(t)
			before := maps.Clone(model)
			for _, id := range removed {
				delete(model, id)
			}
			for _, i := range added {
				model[i.ID] = i
			}
			next := list.With(removed, added)
			want := ListOf(slices.Collect(maps.Values(model)))
			if !slices.Equal(next, want) {
				t.Fatalf("got the list %v, want %v", next, want)
			}

			var changes []Change
			for _, id := range rostertest.IDs() {
				if before[id] != model[id] {
					changes = append(changes, Change{id, before[id], model[id]})
				}
			}
			if got := next.Since(list); !slices.Equal(got, changes) {
				t.Fatalf("got the changes %v, want %v", got, changes)
			}

			want = slices.DeleteFunc(want, func(i *registry.Instance) bool { return !i.Discoverable() })
			if got := healthy.Of(next, (*registry.Instance).Discoverable); !slices.Equal(got, want) {
				t.Fatalf("got the subset %v, want %v", got, want)
			}
			list = next
		}
	})
}

func TestCallableAgreesWithTheRulesForAWholeService(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var list List
		var policy *registry.Policy
		var callable Callable
		for range 20 {
			list = list.With(rostertest.DrawChanges(t))
			policy = rostertest.DrawNextPolicy(t, policy)

			var want List
			for _, i := range list {
				prepared := *weight.ScaleOf(slices.Values(list)).Apply(i)
				lacksIdentity := policy.AccessRules().Enforced() && !i.Identity
				prepared.Maintenance.Enabled = lacksIdentity || eligible.Stale(policy, slices.Values(list))(i)
				want = append(want, &prepared)
			}
			ignored := cmp.Options{cmpopts.IgnoreFields(registry.Maintenance{}, "Reason"), cmpopts.EquateEmpty()}
			if diff := cmp.Diff(want, callable.Update(policy, list), ignored); diff != "" {
				t.Fatalf("instances (-want +got):\n%s", diff)
			}
		}
	})
}

func TestShareReusesEqualInstancesAndKeepsNoSnapshot(t *testing.T) {
	instances := []registry.Instance{{ID: "b"}, {ID: "a"}, {ID: "a", Port: 1}, {Address: "::1", Port: 80}}
	first := Share(registry.Snapshot{Instances: instances}, nil).Instances
	instances[0].Port = 2
	want := List{{ID: "[::1]:80", Address: "::1", Port: 80}, {ID: "a"}, {ID: "b"}}
	if diff := cmp.Diff(want, first); diff != "" {
		t.Errorf("instances (-want +got):\n%s", diff)
	}
	changes := Share(registry.Snapshot{Instances: instances}, first).Instances.Since(first)
	if len(changes) != 1 || changes[0].ID != "b" {
		t.Errorf("got the changes %v, want only one of b", changes)
	}
}
