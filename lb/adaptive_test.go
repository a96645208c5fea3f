package lb_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/lb"
)

func always(d time.Duration) func(string) time.Duration {
	return func(string) time.Duration { return d }
}

// callWithBadInstance makes calls of 10 ms. Those to one instance end immediately with the given outcome.
// It returns their number.
func callWithBadInstance(t *testing.T, s *lb.Service, calls int, bad string, outcome lb.Outcome) (n int) {
	t.Helper()
	for range calls {
		call := acquire(t, s)
		if call.Instance().ID == bad {
			n++
			call.Done(outcome)
			continue
		}
		time.Sleep(10 * time.Millisecond)
		call.Done(lb.Outcome{})
	}
	return n
}

// TestAdaptiveAvoidsInstanceThatFailsAtOnce: by latency alone, this instance would be the best.
func TestAdaptiveAvoidsInstanceThatFailsAtOnce(t *testing.T) {
	for name, outcome := range map[string]lb.Outcome{
		"failure":      {Err: errDown},
		"server error": {Result: lb.ServerError},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newService(t, "adaptive", instances(5))
				if n := callWithBadInstance(t, s, 20000, "i0003", outcome); n < 3 || n > 100 {
					t.Errorf("%d of 20,000 calls went to the failing instance, want 3 to 100", n)
				}
				callUntil(t, s, time.Now().Add(100*time.Second), always(10*time.Millisecond))
				n := 0
				for range 5000 {
					call := acquire(t, s)
					if call.Instance().ID == "i0003" {
						n++
					}
					time.Sleep(10 * time.Millisecond)
					call.Done(lb.Outcome{})
				}
				if n < 500 {
					t.Errorf("after its recovery, the instance got %d of 5,000 calls, want about 1,000", n)
				}
			})
		})
	}
}

// TestFailuresReduceSuccessRate also for an instance that is known to be fast.
func TestFailuresReduceSuccessRate(t *testing.T) {
	for name, failure := range map[string]lb.Outcome{"failure": {Err: errDown}, "rejection": {Result: lb.Rejected}} {
		synctest.Test(t, func(t *testing.T) {
			s := newService(t, "adaptive", instances(5))
			callUntil(t, s, time.Now().Add(2*time.Second), always(10*time.Millisecond))
			if e := endpoints(s)["i0003"]; e.Latency < 9*time.Millisecond || e.Latency > 11*time.Millisecond ||
				e.SuccessRate != 1 {
				t.Fatalf("%s: before, %+v, want a latency of 10 ms and no failures", name, e)
			}
			// The second try follows after 8 s, or later if the instance was idle before its failure by chance.
			if n := callWithBadInstance(t, s, 2000, "i0003", failure); n < 2 || n > 20 {
				t.Errorf("%s: %d of 2,000 calls went to the failing instance, want 2 to 20", name, n)
			}
			if e := endpoints(s)["i0003"]; e.SuccessRate > 0.9 {
				t.Errorf("%s: its success rate is %v, want at most 0.9", name, e.SuccessRate)
			}
		})
	}
}

func TestManyFailuresInShortTimeAreNoticed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "adaptive", instances(1))
		callUntil(t, s, time.Now().Add(time.Second), always(10*time.Millisecond))
		for range 10 {
			call := acquire(t, s)
			time.Sleep(time.Microsecond)
			call.Done(lb.Outcome{Err: errDown})
		}
		if e := endpoints(s)["i0000"]; e.SuccessRate > 0.4 {
			t.Errorf("after ten failures, the success rate is %v, want at most 0.4", e.SuccessRate)
		}
	})
}

// TestRejectionIsNotAFailure: an overloaded instance gets fewer calls, but is neither ejected nor disabled by its
// breaker.
func TestRejectionIsNotAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := breaker.Config{ConsecutiveFailures: 3}
		s := newService(t, "adaptive", instances(5), lb.WithEjection(lb.Ejection{}), lb.WithBreaker(c))
		if n := callWithBadInstance(t, s, 5000, "i0001", lb.Outcome{Err: errDown, Result: lb.Rejected}); n > 250 {
			t.Errorf("the overloaded instance got %d of 5,000 calls, want at most 250", n)
		}
		synctest.Wait()
		if e := endpoints(s)["i0001"]; e.State != lb.Ready || e.ConsecutiveFailures != 0 {
			t.Errorf("rejections counted as failures: %+v", e)
		}
	})
}

func TestCanceledCallsHaveNoEffect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := breaker.Config{ConsecutiveFailures: 3}
		s := newService(t, "adaptive", instances(3), lb.WithEjection(lb.Ejection{}), lb.WithBreaker(c))
		for range 100 {
			for _, o := range []lb.Outcome{{Err: context.Canceled}, {Err: errDown, Result: lb.Neutral}} {
				call := acquire(t, s)
				call.Done(o)
			}
		}
		synctest.Wait()
		for id, e := range endpoints(s) {
			if e.State != lb.Ready || e.SuccessRate != 1 || e.ConsecutiveFailures != 0 {
				t.Errorf("%s: %+v, want a ready instance without failures", id, e)
			}
		}
	})
}

// TestHangingInstanceDoesNotAttractCalls: its measured latency stays low, because none of its calls ends.
func TestHangingInstanceDoesNotAttractCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "adaptive", instances(5))
		fastest := time.Millisecond
		latency := func(id string) time.Duration {
			if id == "i0002" {
				return fastest
			}
			return 20 * time.Millisecond
		}
		callUntil(t, s, time.Now().Add(time.Second), latency)
		fastest = time.Hour
		end := time.Now().Add(5 * time.Second)
		var clients sync.WaitGroup
		for n := range 50 {
			clients.Go(func() {
				time.Sleep(time.Duration(n) * 400 * time.Microsecond)
				callUntil(t, s, end, latency)
			})
		}
		time.Sleep(time.Until(end))
		if n := endpoints(s)["i0002"].InFlight; n > 8 {
			t.Errorf("%d of 50 clients hang, want at most 8", n)
		}
		clients.Wait()
	})
}

// TestBusyInstanceIsNotStalled: an instance is stalled only if it does not respond, not if some call always waits.
func TestBusyInstanceIsNotStalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const latency = 10 * time.Millisecond
		s := newService(t, "adaptive", instances(2))
		var others [2]lb.Tried
		others[0].Add("i0001")
		others[1].Add("i0000")
		start := func(instance int) lb.Call {
			call, err := s.Acquire(t.Context(), lb.Query{Tried: &others[instance]})
			if err != nil {
				t.Fatal(err)
			}
			return call
		}
		for n := range 2 {
			call := start(n)
			time.Sleep(latency)
			call.Done(lb.Outcome{})
		}
		previous, unread := start(0), []lb.Call{}
		for range 200 { // Each call begins before the previous one ends.
			time.Sleep(latency / 2)
			next := start(0)
			time.Sleep(latency / 2)
			previous.ResponseStarted(lb.Outcome{}) // The response body is read later.
			unread = append(unread, previous)
			previous = next
		}
		for i := range unread {
			unread[i].Done(lb.Outcome{})
		}
		for range 6 {
			start(1)
		}
		time.Sleep(latency / 2)
		if call := acquire(t, s); call.Instance().ID != "i0000" {
			t.Error("adaptive preferred an instance with six waiting calls to one with a single call")
		}
	})
}

func TestSimilarInstancesShareCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "adaptive", instances(3))
		calls := map[string]int{}
		for n := range 300 {
			call := acquire(t, s)
			calls[call.Instance().ID]++
			time.Sleep(10*time.Millisecond + time.Duration(n%7)*200*time.Microsecond)
			call.Done(lb.Outcome{})
		}
		for _, i := range instances(3) {
			if calls[i.ID] < 50 {
				t.Errorf("%s got %d of 300 calls, want at least 50", i.ID, calls[i.ID])
			}
		}
	})
}

func TestLatencyEndsWithStartOfResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "adaptive", instances(1))
		call := acquire(t, s)
		time.Sleep(time.Second)
		call.ResponseStarted(lb.Outcome{})
		checkInFlight(t, s, 1)
		time.Sleep(time.Minute)
		call.Done(lb.Outcome{})
		call.ResponseStarted(lb.Outcome{})
		call.Done(lb.Outcome{})
		checkInFlight(t, s, 0)
		if e := endpoints(s)["i0000"]; e.Latency != time.Second {
			t.Errorf("latency is %v, want %v", e.Latency, time.Second)
		}
	})
}

func TestStreamsAreNotMeasured(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "adaptive", instances(1))
		callUntil(t, s, time.Now().Add(time.Second), always(time.Second))
		for _, o := range []lb.Outcome{{}, {Result: lb.Neutral}, {Err: errDown}} {
			stream, err := s.Acquire(t.Context(), lb.Query{Stream: true})
			if err != nil {
				t.Fatal(err)
			}
			checkInFlight(t, s, 1)
			time.Sleep(time.Minute)
			stream.ResponseStarted(lb.Outcome{})
			stream.Done(o)
			checkInFlight(t, s, 0)
			if e := endpoints(s)["i0000"]; e.Latency != time.Second || (e.SuccessRate == 1) != (o.Err == nil) {
				t.Errorf("after a stream with %+v: latency %v, success rate %v", o, e.Latency, e.SuccessRate)
			}
		}
	})
}

// TestOpenStreamsAndDownloadsAreNotStalled: a long stream or response body says nothing about the instance.
func TestOpenStreamsAndDownloadsAreNotStalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "adaptive", instances(2))
		callUntil(t, s, time.Now().Add(time.Second), always(10*time.Millisecond))
		streams := map[string]int{}
		for streams["i0000"] == 0 || streams["i0001"] == 0 || streams["i0000"]+streams["i0001"] < 10 {
			stream, err := s.Acquire(t.Context(), lb.Query{Stream: true})
			if err != nil {
				t.Fatal(err)
			}
			streams[stream.Instance().ID]++
			download := acquire(t, s)
			time.Sleep(10 * time.Millisecond)
			download.ResponseStarted(lb.Outcome{})
			download.ResponseStarted(lb.Outcome{})
		}
		time.Sleep(time.Hour)
		if calls := countCalls(t, s, 200); calls["i0000"] < 20 || calls["i0001"] < 20 {
			t.Errorf("after an hour with open streams, 200 calls went to %v, want at least 20 for each", calls)
		}
		for id, e := range endpoints(s) {
			if e.Latency > 11*time.Millisecond {
				t.Errorf("latency of %s is %v, want at most %v", id, e.Latency, 11*time.Millisecond)
			}
		}
	})
}

// TestFrozenInstanceCostsFewCalls: its callers never give up, so no call fails.
func TestFrozenInstanceCostsFewCalls(t *testing.T) {
	for _, latency := range []time.Duration{time.Millisecond, 100 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			s := newService(t, "adaptive", instances(3))
			callUntil(t, s, time.Now().Add(2*time.Second), always(latency))
			lostIn := func(d time.Duration) (lost int) {
				for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
					call := acquire(t, s)
					if call.Instance().ID == "i0000" {
						lost++
						continue
					}
					time.Sleep(latency)
					call.Done(lb.Outcome{})
				}
				return lost
			}
			first, later := lostIn(time.Minute), lostIn(5*time.Minute)
			t.Logf("with a latency of %v: %d calls in the first minute, and %d in the next five", latency, first, later)
			if first > 8 || later < 5 || later > 10 {
				t.Errorf("%d calls hang in the first minute and %d in the next five, want at most 8, and 5 to 10",
					first, later)
			}
		})
	}
}

func TestAllInstancesGetCallsSoonAfterACommonOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "adaptive", instances(3))
		callUntil(t, s, time.Now().Add(time.Second), always(10*time.Millisecond))
		for range 100 {
			respond(new(acquire(t, s)), lb.Failure)
		}
		callUntil(t, s, time.Now().Add(time.Second), always(10*time.Millisecond))
		for id, e := range endpoints(s) {
			if e.ConsecutiveFailures > 0 {
				t.Errorf("%s has got no call in the second after the outage", id)
			}
		}
	})
}

// At night, no other call overtakes the long poll, so it counts as the latency of its instance.
func TestOneSlowCallDoesNotLeaveABurstToTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "adaptive", instances(2))
		callUntil(t, s, time.Now().Add(time.Second), always(10*time.Millisecond))
		poll := acquire(t, s)
		time.Sleep(20 * time.Second)
		poll.Done(lb.Outcome{})
		callUntil(t, s, time.Now().Add(time.Millisecond), always(10*time.Millisecond))
		for range 20 {
			acquire(t, s)
		}
		if endpoints(s)[poll.Instance().ID].InFlight == 0 {
			t.Error("the instance of the long poll has got none of 20 concurrent calls")
		}
	})
}

func TestStreamsAreSpreadRegardlessOfLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "adaptive", instances(3))
		callUntil(t, s, time.Now().Add(time.Second), func(id string) time.Duration {
			return time.Duration(1+5*number(id)) * time.Millisecond
		})
		for range 30 {
			if _, err := s.Acquire(t.Context(), lb.Query{Stream: true}); err != nil {
				t.Fatal(err)
			}
		}
		for id, e := range endpoints(s) {
			if e.InFlight < 8 {
				t.Errorf("%s has %d of 30 streams, want about 10", id, e.InFlight)
			}
		}
	})
}

func TestCanceledCallDoesNotKeepStreamsAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "adaptive", instances(2))
		canceled := acquire(t, s)
		canceled.Done(lb.Outcome{Result: lb.Neutral})
		time.Sleep(time.Minute)
		for range 20 {
			if _, err := s.Acquire(t.Context(), lb.Query{Stream: true}); err != nil {
				t.Fatal(err)
			}
		}
		if n := endpoints(s)[canceled.Instance().ID].InFlight; n < 5 {
			t.Errorf("the instance got %d of 20 streams, want about half", n)
		}
	})
}

// TestLongPollDoesNotKeepCallsAway: even if the other instances are idle, the instance must get the chance to show
// that it responds. Its first call is the long poll, so its latency is unknown.
func TestLongPollDoesNotKeepCallsAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "adaptive", instances(3))
		poll := acquire(t, s)
		callUntil(t, s, time.Now().Add(2*time.Second), always(10*time.Millisecond))
		if !poll.InstanceHasResponded() {
			t.Error("the instance has got no other call in 2 s")
		}
		callUntil(t, s, time.Now().Add(20*time.Second), always(10*time.Millisecond))
		poll.Done(lb.Outcome{})
		if got := endpoints(s)[poll.Instance().ID].Latency; got > 11*time.Millisecond {
			t.Errorf("after the long poll, the latency is %v, want that of the other calls", got)
		}
	})
}
