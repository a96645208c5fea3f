package lb_test

import (
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/lb"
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
			time.Sleep(duration - time.Millisecond)
			synctest.Wait()
			if n := countCalls(t, s, 100)["i0004"]; n != 0 || endpoints(s)["i0004"].State != lb.Ejected {
				t.Fatalf("%d of 100 calls in state %q, before %v have passed", n, endpoints(s)["i0004"].State, duration)
			}
			time.Sleep(time.Millisecond)
			synctest.Wait()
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

func TestEjectionLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for n, c := range map[int]struct {
			share float64
			want  int
		}{1: {1, 0}, 2: {1, 1}, 5: {0.1, 1}, 20: {0.1, 2}, 10: {0.5, 5}} {
			s := newService(t, "random", instances(n), lb.WithEjection(lb.Ejection{MaxShare: c.share}), lb.WithPanicThreshold(0))
			for _, i := range instances(n) { // One after the other, because ejections are for those that do worse than the others.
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

func TestLowSuccessRateEjects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log eventLog
		s := newService(t, "round-robin", instances(10),
			lb.WithEjection(lb.Ejection{ConsecutiveFailures: -1}), lb.WithOnChange(log.add))
		for n := range 2000 {
			call := acquire(t, s)
			o := lb.Outcome{}
			if bad := call.Instance().ID == "i0002"; bad && n%20 < 10 || n%40 == 0 {
				o.Err = errDown
			}
			call.Done(o)
		}
		if log.String() != "" {
			t.Errorf("events before the end of the interval: %s", &log)
		}
		time.Sleep(10 * time.Second)
		synctest.Wait()
		if log.String() != "ejected i0002" {
			t.Errorf("events: %s, want %q", &log, "ejected i0002")
		}
	})
}

func TestPanicThresholdIgnoresEjections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log eventLog
		s := newService(t, "round-robin", instances(4), lb.WithEjection(lb.Ejection{MaxShare: 1}), lb.WithOnChange(log.add))
		failCalls(t, s, "i0000", 5)
		failCalls(t, s, "i0001", 5)
		if n := len(countCalls(t, s, 100)); n != 2 {
			t.Fatalf("with 2 of 4 ejected, %d are used", n)
		}
		failCalls(t, s, "i0002", 5)
		if n := len(countCalls(t, s, 100)); n != 4 {
			t.Fatalf("with 3 of 4 ejected, %d are used", n)
		}
		time.Sleep(30 * time.Second)
		synctest.Wait()
		if !strings.Contains(log.String(), "panic began") || !strings.HasSuffix(log.String(), "panic ended") {
			t.Errorf("events: %s, want a panic that begins and ends", &log)
		}
	})
}
