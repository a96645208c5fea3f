package lb_test

import (
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// eventLog records the events of a balancer.
type eventLog struct {
	mu     sync.Mutex
	events []lb.Event
}

func (l *eventLog) add(e lb.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.events = append(l.events, e)
}

func (l *eventLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var text []string
	for _, e := range l.events {
		text = append(text, strings.TrimSpace(string(e.Kind)+" "+e.Instance))
	}
	return strings.Join(text, ", ")
}

func TestEveryCallbackReceivesEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var first, second eventLog
		s := newService(t, "round-robin", instances(10), lb.WithEjection(lb.Ejection{}),
			lb.WithOnChange(first.add), lb.WithOnChange(nil), lb.WithOnChange(second.add))
		failCalls(t, s, "i0004", 5)
		synctest.Wait()
		if want := "ejected i0004"; first.String() != want || second.String() != want {
			t.Errorf("the callbacks received %q and %q, want %q for both", &first, &second, want)
		}
	})
}

func TestConsecutiveFailuresEjectForGrowingTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log eventLog
		s := newService(t, "round-robin", instances(10), lb.WithEjection(lb.Ejection{}), lb.WithOnChange(log.add))
		for _, duration := range []time.Duration{30 * time.Second, 60 * time.Second, 90 * time.Second} {
			failCalls(t, s, "i0004", 4)
			if n := countCalls(t, s, 10)["i0004"]; n != 1 {
				t.Fatalf("%d of 10 calls after four failures", n)
			}
			failCalls(t, s, "i0004", 5)
			synctest.Sleep(duration - time.Millisecond)
			if n := countCalls(t, s, 100)["i0004"]; n != 0 || endpoints(s)["i0004"].State != lb.Ejected {
				t.Fatalf("%d of 100 calls in state %q, before %v have passed", n, endpoints(s)["i0004"].State, duration)
			}
			synctest.Sleep(time.Millisecond)
			if n := countCalls(t, s, 100)["i0004"]; n != 10 {
				t.Fatalf("%d of 100 calls after %v, want 10", n, duration)
			}
		}
		if want := strings.Repeat("ejected i0004, returned i0004, ", 3); log.String()+", " != want {
			t.Errorf("events %q, want %q", &log, want)
		}
		time.Sleep(4 * 10 * time.Second) // Intervals without ejections reduce the time again.
		failCalls(t, s, "i0004", 5)
		if e := log.events[len(log.events)-1]; e.For != 30*time.Second {
			t.Errorf("after intervals without ejections, it is ejected for %v", e.For)
		}
	})
}

func TestFailingInstanceIsEjectedAsSoonAsItMayBe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newBalancer(t, "round-robin", nil, lb.WithEjection(lb.Ejection{})).Service("payments")
		set := func(list ...registry.Instance) {
			s.SetSnapshot(roster.Share(registry.Snapshot{Instances: list}, nil))
		}
		set(instance("a"))
		failCalls(t, s, "a", 5) // The last instance is never ejected.
		set(instance("a", func(i *registry.Instance) { i.Status = registry.Unhealthy }), instance("b"))
		set(instance("a"), instance("b"))
		if state := endpoints(s)["a"].State; state != lb.Ejected {
			t.Errorf("a is %s after it has become healthy beside b, want ejected", state)
		}

		failCalls(t, s, "b", 5) // Only one may be ejected.
		synctest.Sleep(30 * time.Second)
		if state := endpoints(s)["b"].State; state != lb.Ejected {
			t.Errorf("b is %s after the return of a, want ejected", state)
		}
	})
}

func TestEjectionLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for n, c := range map[int]struct {
			share float64
			want  int
		}{1: {1, 0}, 2: {1, 1}, 5: {0.1, 1}, 20: {0.1, 2}, 10: {0.5, 5}} {
			s := newService(t, "random", instances(n), lb.WithEjection(lb.Ejection{MaxShare: c.share}))
			// One after the other, because ejections are for those that do worse than the others.
			for _, i := range instances(n) {
				failCalls(t, s, i.ID, 5)
			}
			ejected := 0
			for _, e := range s.Endpoints() {
				if e.State == lb.Ejected {
					ejected++
				}
			}
			if ejected != c.want {
				t.Errorf("%d of %d are ejected, want %d", ejected, n, c.want)
			}
		}
	})
}

func TestEjectedInstanceIsUsedIfAllOtherBreakersAreOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "round-robin", instances(2), lb.WithEjection(lb.Ejection{}),
			lb.WithBreaker(breaker.DefaultConfig()))
		// Both get the same latency. Otherwise the one with a call that took no time would look far better.
		callUntil(t, s, time.Now().Add(time.Second), always(10*time.Millisecond))
		failCalls(t, s, "i0000", 5)
		failCalls(t, s, "i0001", 10)
		if n := callWithBadInstance(t, s, 100, "i0001", lb.Outcome{Err: errDown}); n > 5 {
			t.Errorf("the ejected instance got %d of 100 calls, want almost all", 100-n)
		}
	})
}
