package lb_test

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"
	"testing/synctest"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

func TestCallsLeaveSmallZone(t *testing.T) {
	for _, c := range []struct {
		near, far int
		want      float64
	}{{10, 10, 1}, {10, 17, 1}, {5, 15, 0.7}, {1, 19, 0.14}, {0, 10, 0}, {10, 0, 1}} {
		list := instances(c.near + c.far)
		for n := range list {
			list[n].Zone = "far"
			if n < c.near {
				list[n].Zone = "near"
			}
		}
		stayed := 0
		for id, calls := range countCalls(t, newService(t, "random", list, lb.WithZone("near")), 20000) {
			if number(id) < c.near {
				stayed += calls
			}
		}
		if share := float64(stayed) / 20000; math.Abs(share-c.want) > 0.02 {
			t.Errorf("%d instances in the zone and %d elsewhere: %.2f of the calls stay, want %.2f", c.near, c.far,
				share, c.want)
		}
	}
}

func TestQueryOverridesZone(t *testing.T) {
	list := []registry.Instance{instance("a", withZone("a")), instance("b", withZone("b"))}
	s := newService(t, "least-connections", list, lb.WithZone("a"))
	for range 50 {
		for zone, want := range map[string]string{"": "a", "a": "a", "b": "b"} {
			call, err := s.Acquire(t.Context(), lb.Query{Zone: zone})
			if err != nil || call.Instance().ID != want {
				t.Fatalf("zone %q: %v, %v, want %s", zone, call.Instance().ID, err, want)
			}
			call.Done(lb.Outcome{})
		}
	}
}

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

func TestFilterOfACallHasItsOwnSubset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		list := instances(30)
		for _, filter := range []string{`id == "i0000"`, `id == "i0001"`, `id matches "^i001"`, `id != "i0000"`} {
			want := countCalls(t, newService(t, "round-robin", list, lb.WithSubset(3, "me"), lb.WithFilter(filter)), 30)
			for _, strategy := range lb.Strategies() {
				s := newService(t, strategy, list, lb.WithSubset(3, "me"))
				for range 30 {
					call, err := s.Acquire(t.Context(), lb.Query{Filter: filter})
					if err != nil {
						t.Fatalf("%s, %s: %v", strategy, filter, err)
					}
					if e := endpoints(s)[call.Instance().ID]; want[e.ID] == 0 || e.State != lb.Ready ||
						e.Weight != 100 {
						t.Fatalf("%s, %s: chose %+v, want a ready instance of %v with its weight", strategy,
							filter, e, want)
					}
					call.Done(lb.Outcome{})
				}
				synctest.Wait()
				if calls := countCalls(t, s, 100); len(calls) > 3 {
					t.Errorf("%s, %s: calls without the filter: %v, want 3 instances", strategy, filter, calls)
				}
			}
		}
	})
}

func TestInstanceInTheSubsetOfAFilterIsEjected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "round-robin", instances(30), lb.WithSubset(2, "me"),
			lb.WithEjection(lb.Ejection{ConsecutiveFailures: 3}))
		acquire(t, s)
		outside := slices.DeleteFunc(s.Endpoints(), func(e lb.Endpoint) bool { return e.State != lb.NotInSubset })
		bad, good := outside[0].ID, outside[1].ID
		failures := 0
		for range 20 {
			call, err := s.Acquire(t.Context(), lb.Query{Filter: fmt.Sprintf("id == %q or id == %q", bad, good)})
			if err != nil {
				t.Fatal(err)
			}
			var outcome lb.Outcome
			if call.Instance().ID == bad {
				outcome.Err = errDown
				failures++
			}
			call.Done(outcome)
			synctest.Wait()
		}
		if failures != 3 {
			t.Errorf("%d calls failed, want 3", failures)
		}
	})
}

func TestTagOfACallAppliesWithItsFilter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		list := instances(3)
		list[0].Tags, list[1].Tags = []string{"v2"}, []string{"V2"}
		s := newService(t, "round-robin", list)
		for range 3 {
			call, err := s.Acquire(t.Context(), lb.Query{Tag: "v2", Filter: `id != "i0000"`})
			if err != nil || call.Instance().ID != "i0001" {
				t.Fatalf("got %v and %v, want i0001", call, err)
			}
			call.Done(lb.Outcome{})
		}
		if _, err := s.Acquire(t.Context(), lb.Query{Tag: "v3"}); !errors.Is(err, registry.ErrNoHealthyInstances) {
			t.Errorf("got %v for a tag that no instance has, want ErrNoHealthyInstances", err)
		}
	})
}
