package lb_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/testutil/sourcetest"
	"github.com/musterhq/muster/lb"
)

var errStatus500 = errors.New("status 500")

// sensitiveBreaker opens after three failures.
func sensitiveBreaker() lb.Option {
	return lb.WithBreaker(breaker.Config{ConsecutiveFailures: 3, OpenFor: time.Minute})
}

// TestServerErrorsOpenNoBreaker: one broken URL must not block the others.
func TestServerErrorsOpenNoBreaker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "round-robin", instances(1), sensitiveBreaker())
		end := func(o lb.Outcome) { call := acquire(t, s); call.Done(o) }
		for range 100 {
			end(lb.Outcome{Err: errStatus500, Result: lb.ServerError})
		}
		for range 3 {
			end(lb.Outcome{Err: errDown})
		}
		synctest.Wait()
		if e := endpoints(s)["i0000"]; e.State != lb.Open || !errors.Is(e.LastFailure, errDown) {
			t.Fatalf("after failures: %+v, want an open breaker with errDown", e)
		}
		synctest.Sleep(time.Minute)
		end(lb.Outcome{Err: errStatus500, Result: lb.ServerError})
		synctest.Wait()
		if e := endpoints(s)["i0000"]; e.State != lb.Ready {
			t.Errorf("the instance responds again, but its state is %q", e.State)
		}
	})
}

// TestBadInstanceGetsFewerCalls, although it is the quickest and never busy.
func TestBadInstanceGetsFewerCalls(t *testing.T) {
	for _, strategy := range lb.Strategies() {
		synctest.Test(t, func(t *testing.T) {
			s := newService(t, strategy, instances(3), lb.WithEjection(lb.Ejection{}))
			bad := callWithBadInstance(t, s, 3000, "i0001", lb.Outcome{Err: errStatus500, Result: lb.ServerError})
			if bad > 100 {
				t.Errorf("%s: %d of 3,000 calls went to the bad instance, want at most 100", strategy, bad)
			}
		})
	}
}

// TestErrorsEverywhereEjectNothing: four of five calls fail at every instance, for example because of one broken URL.
func TestErrorsEverywhereEjectNothing(t *testing.T) {
	// An instance whose first call fails counts as slow until successes correct its latency. With so few
	// successes, adaptive can avoid it for most of a minute. So the shares are judged over three minutes.
	const total, minCalls = 18000, 18000 * 15 / 100
	for _, strategy := range lb.Strategies() {
		synctest.Test(t, func(t *testing.T) {
			var log eventLog
			s := newService(t, strategy, instances(3), lb.WithEjection(lb.Ejection{}), lb.WithOnChange(log.add))
			calls := map[string]int{}
			for n := range total {
				call := acquire(t, s)
				calls[call.Instance().ID]++
				time.Sleep(10 * time.Millisecond)
				if n%5 != 4 {
					call.Done(lb.Outcome{Err: errStatus500, Result: lb.ServerError})
				} else {
					call.Done(lb.Outcome{})
				}
			}
			// Chance can eject one before much is known.
			if ejected := strings.Count(log.String(), "ejected"); ejected > 1 {
				t.Errorf("%s: %s, want at most one ejection", strategy, &log)
			}
			for _, i := range instances(3) {
				if calls[i.ID] < minCalls {
					t.Errorf("%s: calls went to %v, want at least %d for each", strategy, calls, minCalls)
				}
			}
		})
	}
}

// TestCallsWithoutResponse: whether a call without a response is the fault of the instance.
func TestCallsWithoutResponse(t *testing.T) {
	for name, c := range map[string]struct {
		result        lb.Result
		after         time.Duration
		stream        bool
		othersRespond bool
		state         lb.State
		good          bool // whether the success rate stays 1
	}{
		"timeout":                         {lb.TimedOut, 100 * time.Millisecond, false, false, lb.Open, false},
		"timeout, other calls succeed":    {lb.TimedOut, 15 * time.Second, false, true, lb.Ready, false},
		"short deadline":                  {lb.DeadlineExceeded, 10 * time.Millisecond, false, false, lb.Ready, true},
		"long deadline":                   {lb.DeadlineExceeded, 2 * time.Second, false, false, lb.Open, false},
		"long deadline, others succeed":   {lb.DeadlineExceeded, 2 * time.Second, false, true, lb.Ready, false},
		"stream until its deadline":       {lb.DeadlineExceeded, time.Minute, true, false, lb.Ready, true},
		"canceled":                        {lb.Neutral, time.Minute, false, false, lb.Ready, true},
		"stream without response in time": {lb.TimedOut, 15 * time.Second, true, false, lb.Open, false},
	} {
		for _, strategy := range []string{"adaptive", "round-robin", "least-connections"} {
			t.Run(name+" "+strategy, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s := newService(t, strategy, instances(1), sensitiveBreaker())
					for range 20 {
						call, err := s.Acquire(t.Context(), lb.Query{Stream: c.stream})
						if err != nil {
							break
						}
						time.Sleep(c.after / 2)
						if c.othersRespond {
							other := acquire(t, s)
							other.ResponseStarted(lb.Outcome{})
						}
						time.Sleep(c.after / 2)
						call.Done(lb.Outcome{Err: errDown, Result: c.result})
					}
					synctest.Wait()
					e := endpoints(s)["i0000"]
					if e.State != c.state || (strategy == "adaptive" && (e.SuccessRate == 1) != c.good) {
						t.Errorf("got %+v, want the state %s; without failures: %t", e, c.state, c.good)
					}
				})
			})
		}
	}
}

// TestHangingDialClosesNoBreaker: a stream that has run for a second is successful, but not if it waits for its
// connection.
func TestHangingDialClosesNoBreaker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "least-connections", instances(1), sensitiveBreaker())
		for range 3 {
			call := acquire(t, s)
			call.Done(lb.Outcome{Err: errDown})
		}
		time.Sleep(time.Minute)
		for range 2 { // The second call would find the first one successful.
			if _, err := s.Acquire(t.Context(), lb.Query{Stream: true, Dial: true}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(3 * time.Second)
		}
		if state := endpoints(s)["i0000"].State; state != lb.HalfOpen {
			t.Errorf("while the connection hangs, the instance is %s, want half-open", state)
		}
	})
}

// TestStartOfResponseClosesBreaker: the response can be a stream that never ends.
func TestStartOfResponseClosesBreaker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, strategy := range lb.Strategies() {
			for _, stream := range []bool{false, true} {
				s := newService(t, strategy, instances(1), sensitiveBreaker())
				for range 3 {
					call := acquire(t, s)
					call.Done(lb.Outcome{Err: errDown})
				}
				synctest.Sleep(time.Minute)
				for range 10 {
					call, err := s.Acquire(t.Context(), lb.Query{Stream: stream})
					if err != nil {
						t.Fatalf("%s, stream %v: %v", strategy, stream, err)
					}
					call.ResponseStarted(lb.Outcome{})
					defer call.Done(lb.Outcome{Err: errDown})
				}
				synctest.Wait()
				if e := endpoints(s)["i0000"]; e.State != lb.Ready {
					t.Errorf("%s, stream %v: %+v, want %v", strategy, stream, e, lb.Ready)
				}
			}
		}
	})
}

// TestIdleStreamsAreNoLoad: two instances have open streams, and a new one has none.
func TestIdleStreamsAreNoLoad(t *testing.T) {
	for _, strategy := range lb.Strategies() {
		synctest.Test(t, func(t *testing.T) {
			s := newService(t, strategy, instances(3))
			callUntil(t, s, time.Now().Add(time.Second), always(5*time.Millisecond))
			var others lb.Tried
			others.Add("i0002")
			open := func(q lb.Query) string {
				call, err := s.Acquire(t.Context(), q)
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(5 * time.Millisecond)
				call.ResponseStarted(lb.Outcome{})
				return call.Instance().ID
			}
			for range 40 {
				open(lb.Query{Tried: &others, Stream: true})
				open(lb.Query{Tried: &others})
			}
			calls := map[string]int{}
			for range 600 {
				call := acquire(t, s)
				calls[call.Instance().ID]++
				time.Sleep(5 * time.Millisecond)
				call.Done(lb.Outcome{})
			}
			if calls["i0002"] > 350 || calls["i0002"] < 60 {
				t.Errorf("%s: calls went to %v, want 60 to 350 for i0002", strategy, calls)
			}
			if strategy != "least-connections" && strategy != "adaptive" {
				return
			}
			streams := 0
			for range 40 {
				if open(lb.Query{Stream: true}) == "i0002" {
					streams++
				}
			}
			if streams < 25 { // An even share would be 13.
				t.Errorf("%s: only %d of 40 streams went to the instance that had none, want at least 25",
					strategy, streams)
			}
		})
	}
}

func TestEventsNameTheLastFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log eventLog
		b := newBalancer(t, "round-robin", sourcetest.Fixed(instances(3)), sensitiveBreaker(),
			lb.WithEjection(lb.Ejection{ConsecutiveFailures: 3}), lb.WithOnChange(log.add))
		failCalls(t, b.Service("payments"), "i0000", 3)
		if len(log.events) < 2 {
			t.Errorf("events: %s, want at least 2", &log)
		}
		for _, e := range log.events {
			if !errors.Is(e.Cause, errDown) {
				t.Errorf("%+v has no cause", e)
			}
		}
	})
}

// TestHungInstanceIsAvoidedWithShortDeadlines: the deadlines are too short to count as failures.
func TestHungInstanceIsAvoidedWithShortDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "adaptive", instances(2))
		latencies := map[string]time.Duration{"i0000": time.Millisecond, "i0001": 2 * time.Millisecond}
		lost := 0
		for n := range 200 {
			call := acquire(t, s)
			if id := call.Instance().ID; id == "i0000" && n >= 100 {
				lost++
				time.Sleep(200 * time.Millisecond)
				call.Done(lb.Outcome{Result: lb.DeadlineExceeded})
			} else {
				time.Sleep(latencies[id])
				call.Done(lb.Outcome{})
			}
		}
		if lost > 2 {
			t.Errorf("%d calls went to the hung instance, want at most 2", lost)
		}
	})
}
