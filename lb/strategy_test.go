package lb_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

func TestRandomStrategiesAreFair(t *testing.T) {
	for _, strategy := range []string{"random", "least-connections", "adaptive", "rendezvous"} {
		for _, n := range []int{2, 3, 7, 40} {
			b := newBalancer(t, strategy, fixedSource(instances(n)))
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

// TestInstanceWithRunningCallIsAvoided: in grpc-java, both choices could be the same instance, so that a hanging one kept
// its share (grpc-java #12237).
func TestInstanceWithRunningCallIsAvoided(t *testing.T) {
	for _, strategy := range []string{"least-connections", "adaptive"} {
		s := newService(t, strategy, instances(2))
		running := acquire(t, s)
		if calls := countCalls(t, s, 1000); calls[running.Instance().ID] > 0 {
			t.Fatalf("%s preferred an instance with a running call to an idle one", strategy)
		}
	}
}

// TestNewInstanceIsNotOverloaded: by latency alone, a new instance would look like the fastest.
func TestNewInstanceIsNotOverloaded(t *testing.T) {
	for _, strategy := range []string{"adaptive", "least-connections"} {
		t.Run(strategy, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				reg := newRegistry(t, "a", "b", "c", "d")
				s := newBalancer(t, strategy, lb.Local(reg)).Service("payments")
				callUntil(t, s, time.Now().Add(200*time.Millisecond), func(string) time.Duration { return time.Millisecond })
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
