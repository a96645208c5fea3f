package lb_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/lb"
)

var threeFailures = lb.WithBreaker(breaker.Config{ConsecutiveFailures: 3, OpenFor: time.Minute})

// respond ends a call with a response after 10 ms.
func respond(call *lb.Call, result lb.Result) {
	time.Sleep(10 * time.Millisecond)
	call.ResponseStarted(lb.Outcome{Result: result})
	call.Done(lb.Outcome{})
	synctest.Wait()
}

// unavailableService returns a service whose breakers were all opened by responses.
func unavailableService(t *testing.T, size int) *lb.Service {
	s := newService(t, "round-robin", instances(size), threeFailures)
	isClosed := func(e lb.Endpoint) bool { return e.State == lb.Ready }
	for call := acquire(t, s); ; call = acquire(t, s) {
		if call.LastResort() {
			t.Fatal("a call is a last resort although a breaker is closed")
		}
		respond(&call, lb.Failure)
		if !slices.ContainsFunc(s.Endpoints(), isClosed) {
			break
		}
	}
	return s
}

func TestLastResortsGoToTheInstanceThatWorks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := unavailableService(t, 3)
		failed := 0
		for range 200 {
			call := acquire(t, s)
			if !call.LastResort() {
				t.Fatal("a call is no last resort although all breakers are open")
			}
			result := lb.Success
			if call.Instance().ID != "i0001" {
				result = lb.Failure
				failed++
			}
			respond(&call, result)
		}
		if failed > 20 {
			t.Errorf("%d of 200 calls failed, want at most 20", failed)
		}
	})
}

// A request can make an instance hang up or time out, so neither is a reason to reject others. A refused connection
// fails at once anyway.
func TestOpenBreakerRejectsNothingUnlessConnectionsTimeOut(t *testing.T) {
	for name, outcome := range map[string]lb.Outcome{
		"refused connection": {Err: errDown, NoConnection: true},
		"broken connection":  {Err: errDown},
		"timeout":            {Result: lb.TimedOut},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := unavailableService(t, 1)
			for range 30 {
				call := acquire(t, s)
				call.Done(outcome)
			}
			for range 30 {
				if call := acquire(t, s); !call.LastResort() {
					t.Errorf("%s: a call is no last resort", name)
				}
			}
		})
	}
}

// timeOut ends a call whose connection has taken too long.
func timeOut(call *lb.Call) {
	time.Sleep(lb.MinResponseWait / 2)
	call.Done(lb.Outcome{Err: errDown, Result: lb.TimedOut, NoConnection: true})
	synctest.Wait()
}

func TestInstanceWhoseConnectionsTimeOutGetsOneCallAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "adaptive", instances(2), threeFailures)
		wantRejection := func(when string) {
			t.Helper()
			_, err := s.Acquire(t.Context(), lb.Query{})
			if !errors.Is(err, breaker.ErrOpen) || !strings.HasSuffix(err.Error(), "last failure: down") {
				t.Errorf("%s: got %v, want an open breaker with the last failure", when, err)
			}
		}
		for range 20 { // Calls that follow each other are never rejected.
			call := acquire(t, s)
			timeOut(&call)
		}

		first, second := acquire(t, s), acquire(t, s)
		if first.Instance().ID == second.Instance().ID {
			t.Error("one instance has got two calls at a time")
		}
		wantRejection("while both are tried")

		time.Sleep(lb.MinResponseWait)
		third := acquire(t, s)
		acquire(t, s)
		first.Done(lb.Outcome{Result: lb.Neutral})
		second.Done(lb.Outcome{Result: lb.Neutral})
		wantRejection("after the calls of the earlier turns have ended")
		third.Connected()
		for range 30 {
			acquire(t, s)
		}
	})
}

// When a link returns, the connections that began before still time out.
func TestLateTimeoutDoesNotBlockAnInstanceThatResponds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := unavailableService(t, 1)
		old, recent := acquire(t, s), acquire(t, s)
		respond(&recent, lb.Success)
		timeOut(&old)
		for range 10 {
			acquire(t, s)
		}
	})
}

func TestRetryPrefersAUsableInstanceToAnUnreachableOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "round-robin", instances(2), threeFailures)
		refused := lb.Outcome{Err: errDown, NoConnection: true}
		outcomes := map[string]lb.Outcome{"i0000": refused}
		for range 6 {
			call := acquire(t, s)
			call.Done(outcomes[call.Instance().ID])
		}
		synctest.Wait()
		retry := lb.Query{Tried: new(lb.Tried)}
		retry.Tried.Add("i0001")
		if _, err := s.Acquire(t.Context(), retry); !errors.Is(err, breaker.ErrOpen) {
			t.Errorf("got %v, want an open breaker", err)
		}

		call := acquire(t, s)
		call.Done(refused)
		if call, err := s.Acquire(t.Context(), retry); !call.LastResort() {
			t.Errorf("got %v after a refused connection, want a last resort", err)
		}
	})
}

// The last instance with a closed breaker must not get all calls.
func TestBreakersAreIgnoredWhileHalfOfThemAreOpen(t *testing.T) {
	for open, wantUsed := range map[int]int{1: 3, 2: 4, 3: 4} {
		synctest.Test(t, func(t *testing.T) {
			s := newService(t, "round-robin", instances(4), threeFailures)
			for range 3 * 4 {
				call := acquire(t, s)
				result := lb.Success
				if number(call.Instance().ID) < open {
					result = lb.Failure
				}
				respond(&call, result)
			}
			time.Sleep(50 * time.Second)
			used := map[string]bool{}
			for range 100 {
				call := acquire(t, s)
				used[call.Instance().ID] = true
				if call.LastResort() {
					t.Errorf("with %d open breakers, a call is a last resort although an instance is usable", open)
				}
			}
			if len(used) != wantUsed {
				t.Errorf("with %d open breakers, the calls went to %v, want %d instances", open, used, wantUsed)
			}
		})
	}
}

// Two of three calls get no response, so the breaker opens because of its failure rate.
func TestInstanceThatWorksRejectsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "round-robin", instances(1), lb.WithBreaker(breaker.DefaultConfig()))
		results := []lb.Result{lb.Failure, lb.Failure, lb.Success}
		for n := range 100 {
			call := acquire(t, s)
			call.Done(lb.Outcome{Result: results[n%3]})
		}
		if state := endpoints(s)["i0000"].State; state != lb.Open {
			t.Errorf("the instance is %s, want open", state)
		}
	})
}

// A broken path opens the breakers of the good instances, and that of the bad one stays closed.
func TestBadInstanceDoesNotGetAllCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "round-robin", instances(3), lb.WithBreaker(breaker.DefaultConfig()))
		callsToBad := func(others lb.Result) (calls int) {
			for range 100 {
				call := acquire(t, s)
				result := others
				if call.Instance().ID == "i0000" {
					result = lb.ServerError
					calls++
				}
				respond(&call, result)
			}
			return calls
		}
		callsToBad(lb.Failure)
		if calls := callsToBad(lb.Success); calls > 5 {
			t.Errorf("%d of 100 calls went to the bad instance, want at most 5", calls)
		}
	})
}
