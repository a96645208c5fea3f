package lb_test

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

func subsetOf(t *testing.T, list []registry.Instance, client string) map[string]int {
	return countCalls(t, newService(t, "round-robin", list, lb.WithSubset(10, client)), 20)
}

func TestSubsetIsStable(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		n := rapid.IntRange(11, 100).Draw(r, "instances")
		removed := rapid.IntRange(0, n-1).Draw(r, "removed")
		client := fmt.Sprint(rapid.IntRange(0, 1000).Draw(r, "client"))
		all := instances(n)
		before := subsetOf(t, all, client)
		after := subsetOf(t, slices.Delete(slices.Clone(all), removed, removed+1), client)
		kept, want := 0, 10
		for id := range before {
			if after[id] > 0 {
				kept++
			}
		}
		if before[all[removed].ID] > 0 {
			want = 9
		}
		if len(before) != 10 || len(after) != 10 || kept != want {
			r.Fatalf("%d of %d instances stayed, want %d", kept, len(before), want)
		}
	})
}

func TestSubsetsCoverAllInstances(t *testing.T) {
	clients := map[string]int{}
	for c := range 300 {
		for id := range subsetOf(t, instances(30), fmt.Sprint("client-", c)) {
			clients[id]++
		}
	}
	for _, i := range instances(30) {
		if n := clients[i.ID]; n < 60 || n > 140 {
			t.Errorf("%s is in the subsets of %d of 300 clients, want about 100", i.ID, n)
		}
	}
}
