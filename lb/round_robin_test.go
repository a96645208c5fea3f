package lb_test

import (
	"fmt"
	"math"
	"testing"
	"testing/synctest"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

func TestRoundRobinUsesEachInstanceOncePerCycle(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		n := rapid.IntRange(1, 50).Draw(r, "instances")
		s := newService(t, "round-robin", instances(n))
		for range 3 {
			if calls := countCalls(t, s, n); len(calls) != n {
				r.Fatalf("%d calls went to %d of %d instances", n, len(calls), n)
			}
		}
	})
}

// TestRoundRobinIsFairWhileInstancesChange: in grpc-go, each change starts at a random instance (grpc-go #2580).
func TestRoundRobinIsFairWhileInstancesChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := newRegistry(t, "a", "b", "c", "d", "e")
		s := newBalancer(t, "round-robin", lb.Local(reg)).Service("payments")
		total := map[string]int{}
		for n := range 5000 {
			if n%2 == 0 {
				register(t, reg, "guest")
			} else if err := reg.Deregister("payments", "guest"); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			for id := range countCalls(t, s, 1) {
				total[id]++
			}
		}
		for _, id := range []string{"a", "b", "c", "d", "e"} {
			if total[id] < 700 || total[id] > 1300 {
				t.Errorf("%s got %d of 5,000 calls: %v, want 700 to 1300", id, total[id], total)
			}
		}
	})
}

// TestRoundRobinIsFairWhileAnotherZoneChanges changes an instance of the other zone before each call.
func TestRoundRobinIsFairWhileAnotherZoneChanges(t *testing.T) {
	for _, strategy := range []string{"round-robin", "weighted"} {
		synctest.Test(t, func(t *testing.T) {
			reg := registry.New()
			for _, zone := range []string{"a", "b"} {
				for n := range 3 {
					register(t, reg, fmt.Sprint(zone, n), withZone(zone))
				}
			}
			s := newBalancer(t, strategy, lb.Local(reg), lb.WithZone("a")).Service("payments")
			total := map[string]int{}
			for n := range 60 {
				for id := range countCalls(t, s, 1) {
					total[id]++
				}
				register(t, reg, "b0", withZone("b"), func(i *registry.Instance) {
					i.Metadata = map[string]string{"n": fmt.Sprint(n)}
				})
				synctest.Wait()
			}
			for _, id := range []string{"a0", "a1", "a2"} {
				if total[id] < 19 || total[id] > 21 {
					t.Errorf("%s: 60 calls went to %v, want 20 to each instance of zone a", strategy, total)
				}
			}
		})
	}
}

// TestRoundRobinIsFairWhenZonesAlternate checks that calls in one zone do not skip instances of another.
func TestRoundRobinIsFairWhenZonesAlternate(t *testing.T) {
	var list []registry.Instance
	for _, zone := range []string{"a", "b"} {
		list = append(list, instance(zone+"0", withZone(zone)), instance(zone+"1", withZone(zone)))
	}
	for _, strategy := range []string{"round-robin", "weighted"} {
		s := newService(t, strategy, list)
		calls := map[string]int{}
		for range 50 {
			for _, zone := range []string{"a", "b"} {
				call, err := s.Acquire(t.Context(), lb.Query{Zone: zone})
				if err != nil {
					t.Fatal(err)
				}
				calls[call.Instance().ID]++
			}
		}
		for _, i := range list {
			if calls[i.ID] < 24 || calls[i.ID] > 26 {
				t.Errorf("%s: 100 calls went to %v, want 25 to each instance", strategy, calls)
			}
		}
	}
}

// TestWeightedFollowsWeights checks the shares after any number of calls, not only in the long run.
func TestWeightedFollowsWeights(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		weights := rapid.SliceOfN(rapid.IntRange(1, 1000), 1, 30).Draw(r, "weights")
		list := instances(len(weights))
		total := 0
		for i, w := range weights {
			list[i].Weight = w
			total += w
		}
		s := newService(t, "weighted", list)
		got := make([]int, len(weights))
		for calls := 97; calls <= 2000; calls += 97 {
			for id, n := range countCalls(t, s, 97) {
				got[number(id)] += n
			}
			for i, n := range got {
				want := float64(calls) * float64(weights[i]) / float64(total)
				if math.Abs(float64(n)-want) > 2+math.Log2(float64(calls)) {
					r.Fatalf("after %d calls, the instance with weight %d of %d has %d", calls, weights[i], total, n)
				}
			}
		}
	})
}

func TestWeightedIsSmooth(t *testing.T) {
	s := newService(t, "weighted", []registry.Instance{
		instance("a", withWeight(500)), instance("b", withWeight(300)), instance("c", withWeight(200)),
	})
	last, consecutive := "", 0
	for range 10000 {
		call := acquire(t, s)
		if id := call.Instance().ID; id != last {
			last, consecutive = id, 0
		}
		if consecutive++; consecutive > 2 {
			t.Fatalf("%s was chosen %d times in a row, want at most 2", last, consecutive)
		}
	}
}
