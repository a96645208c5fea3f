package lb_test

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/testutil/sourcetest"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

func TestRandomStrategiesAreFair(t *testing.T) {
	for _, strategy := range []string{"random", "least-connections", "adaptive", "rendezvous"} {
		for _, n := range []int{2, 3, 7, 40} {
			b := newBalancer(t, strategy, sourcetest.Fixed(instances(n)))
			calls := map[string]int{}
			for range 1000 * n {
				i, err := b.SelectInstance(t.Context(), "payments")
				if err != nil {
					t.Fatal(err)
				}
				calls[i.ID]++
			}
			for id, got := range calls {
				if got < 800 || got > 1200 {
					t.Errorf("%s: %s of %d was chosen %d times, want about 1,000", strategy, id, n, got)
				}
			}
			if len(calls) != n {
				t.Errorf("%s: only %d of %d were chosen", strategy, len(calls), n)
			}
		}
	}
}

// TestRetryUsesAnotherInstance: grpc-go, go-kit and kratos may choose the failed instance again.
func TestRetryUsesAnotherInstance(t *testing.T) {
	list := append(instances(10), instance("home", withZone("z")))
	for _, strategy := range lb.Strategies() {
		for _, opts := range [][]lb.Option{nil, {lb.WithZone("z")}, {lb.WithBreaker(breaker.DefaultConfig())}} {
			s := newService(t, strategy, list, opts...)
			var tried lb.Tried
			for range list {
				call, err := s.Acquire(t.Context(), lb.Query{Key: "k", Tried: &tried})
				if err != nil {
					t.Fatalf("%s after %d tries: %v", strategy, tried.Len(), err)
				}
				if id := call.Instance().ID; tried.Has(id) {
					t.Errorf("%s chose %s again", strategy, id)
				}
				tried.Add(call.Instance().ID)
				call.Done(lb.Outcome{})
			}
			if _, err := s.Acquire(t.Context(), lb.Query{Tried: &tried}); !errors.Is(err, lb.ErrAllTried) {
				t.Errorf("%s after all were tried: %v, want %v", strategy, err, lb.ErrAllTried)
			}
		}
	}
}

// TestInstanceWithRunningCallIsAvoided: in grpc-java, both choices could be the same instance, so that a hanging one
// kept its share (grpc-java #12237).
func TestInstanceWithRunningCallIsAvoided(t *testing.T) {
	for _, strategy := range []string{"least-connections", "adaptive"} {
		// With a real clock, a pause of the test would make the instance due for a probe.
		synctest.Test(t, func(t *testing.T) {
			s := newService(t, strategy, instances(2))
			running := acquire(t, s)
			if calls := countCalls(t, s, 1000); calls[running.Instance().ID] > 0 {
				t.Fatalf("%s preferred an instance with a running call to an idle one", strategy)
			}
		})
	}
}

// TestNewInstanceIsNotOverloaded: by latency alone, a new instance would look like the fastest.
func TestNewInstanceIsNotOverloaded(t *testing.T) {
	for _, strategy := range []string{"adaptive", "least-connections"} {
		t.Run(strategy, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				reg := newRegistry(t, "a", "b", "c", "d")
				s := newBalancer(t, strategy, lb.Local(reg)).Service("payments")
				callUntil(t, s, time.Now().Add(200*time.Millisecond),
					func(string) time.Duration { return time.Millisecond })
				register(t, reg, "new")
				synctest.Wait()
				for range 100 {
					acquire(t, s)
				}
				if n := endpoints(s)["new"].InFlight; n > 25 {
					t.Errorf("of 100 concurrent calls, %d went to the new one of 5 instances, want at most 25", n)
				}
			})
		})
	}
}

func TestLoadIsComparedByWeight(t *testing.T) {
	for _, strategy := range []string{"least-connections"} {
		s := newService(t, strategy, []registry.Instance{
			instance("big", withWeight(300)), instance("small", withWeight(100)),
		})
		for range 400 {
			acquire(t, s)
		}
		if n := endpoints(s)["big"].InFlight; n < 295 || n > 305 {
			t.Errorf("%s: the instance with 3/4 of the weight has %d of 400 calls, want 295 to 305", strategy, n)
		}
	}
}

// TestLeastConnectionsIsExact for up to sixteen instances.
func TestLeastConnectionsIsExact(t *testing.T) {
	s := newService(t, "least-connections", instances(16))
	for round := range 10 {
		for range 16 {
			acquire(t, s)
		}
		checkInFlight(t, s, round+1)
	}
}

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

func TestRendezvousMovesOnlyKeysOfRemovedInstance(t *testing.T) {
	instanceOf := func(s *lb.Service, key string) string {
		call, err := s.Acquire(t.Context(), lb.Query{Key: key})
		if err != nil {
			t.Fatal(err)
		}
		defer call.Done(lb.Outcome{})
		return call.Instance().ID
	}
	rapid.Check(t, func(r *rapid.T) {
		n := rapid.IntRange(2, 40).Draw(r, "instances")
		removed := rapid.IntRange(0, n-1).Draw(r, "removed")
		all := instances(n)
		before := newService(t, "rendezvous", all)
		after := newService(t, "rendezvous", slices.Delete(slices.Clone(all), removed, removed+1))
		for k := range 100 {
			key := fmt.Sprint("user-", k)
			was, is := instanceOf(before, key), instanceOf(after, key)
			if was != is && was != all[removed].ID {
				r.Fatalf("%s moved from %s to %s, but %s was removed", key, was, is, all[removed].ID)
			}
			if again := instanceOf(after, key); again != is {
				r.Fatalf("%s went to %s and then to %s", key, is, again)
			}
		}
	})
}

func TestRendezvousLimitsLoadOfOneKey(t *testing.T) {
	s := newService(t, "rendezvous", instances(10))
	for range 1000 {
		if _, err := s.Acquire(t.Context(), lb.Query{Key: "popular"}); err != nil {
			t.Fatal(err)
		}
	}
	for _, e := range s.Endpoints() {
		if e.InFlight > 126 { // a quarter more than the average
			t.Errorf("%s has %d of 1,000 calls, want at most 126", e.ID, e.InFlight)
		}
	}
}
