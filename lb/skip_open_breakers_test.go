package lb_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/lb"
)

func TestOpenBreakerIsAvoidedAndHalfOpenBreakerProbed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, strategy := range lb.Strategies() {
			s := newService(t, strategy, instances(6),
				lb.WithBreaker(breaker.Config{ConsecutiveFailures: 3, OpenFor: time.Minute}))
			for failures := 0; failures < 3; {
				call := acquire(t, s)
				time.Sleep(10 * time.Millisecond)
				if call.Instance().ID == "i0002" {
					failures++
					call.Done(lb.Outcome{Err: errDown})
				} else {
					call.Done(lb.Outcome{})
				}
				if strategy == "adaptive" {
					time.Sleep(time.Second)
				}
			}
			synctest.Wait()
			if n, state := countCalls(t, s, 1000)["i0002"], endpoints(s)["i0002"].State; n != 0 || state != lb.Open {
				t.Errorf("%s: %d calls in state %q, want 0 and open", strategy, n, state)
			}
			time.Sleep(time.Minute)
			synctest.Wait()
			probe := acquire(t, s)
			if probe.Instance().ID != "i0002" {
				t.Errorf("%s: the half-open breaker was not probed first", strategy)
			}
			if n := countCalls(t, s, 100)["i0002"]; n != 0 {
				t.Errorf("%s: %d calls during the probe, want 0", strategy, n)
			}
			probe.Done(lb.Outcome{})
			synctest.Wait()
			if state := endpoints(s)["i0002"].State; state != lb.Ready {
				t.Errorf("%s: state %q after the probe, want %v", strategy, state, lb.Ready)
			}
		}
	})
}

// TestProbeThatNeverEnds: the instance must be probed again after some time.
func TestProbeThatNeverEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "adaptive", instances(3),
			lb.WithBreaker(breaker.Config{ConsecutiveFailures: 1, OpenFor: time.Minute}))
		first := acquire(t, s)
		id := first.Instance().ID
		first.Done(lb.Outcome{Err: errDown})
		synctest.Wait()
		time.Sleep(time.Minute)
		synctest.Wait()
		if probe := acquire(t, s); probe.Instance().ID != id {
			t.Fatal("the instance was not probed")
		}
		for range 60 {
			time.Sleep(time.Minute)
			synctest.Wait()
			if countCalls(t, s, 100)[id] > 0 {
				return
			}
		}
		t.Error("the instance was not used again within an hour")
	})
}

func TestAllBreakersOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBalancer(t, "adaptive", fixedSource(instances(3)),
			lb.WithBreaker(breaker.Config{ConsecutiveFailures: 1, OpenFor: time.Minute}))
		s := b.Service("payments")
		for range 3 {
			call := acquire(t, s)
			call.Done(lb.Outcome{Err: errDown})
		}
		for range 2 {
			_, err := s.Acquire(t.Context(), lb.Query{})
			open, ok := errors.AsType[*breaker.OpenError](err)
			if !errors.Is(err, breaker.ErrOpen) || !ok || open.RetryAfter() != time.Minute {
				t.Errorf("Acquire: %v, want ErrOpen for a minute", err)
			}
			synctest.Wait()
		}
		if _, err := b.SelectInstance(t.Context(), "payments"); !errors.Is(err, breaker.ErrOpen) {
			t.Errorf("SelectInstance: %v, want %v", err, breaker.ErrOpen)
		}
	})
}

// TestOpenBreakersRejectOnlyWhatHasFailed has two instances that behave alike.
func TestOpenBreakersRejectOnlyWhatHasFailed(t *testing.T) {
	type calls struct {
		route    string // "*" stands for a new route in each call
		timeout  time.Duration
		result   lb.Result
		rejected bool // the last of 100
	}
	const long = time.Minute
	for name, steps := range map[string][]calls{
		"one broken route": {{"/rates", long, lb.Failure, true}, {"/charge", long, lb.Success, false}},
		"two broken routes": {
			{"/rates", long, lb.Failure, true}, {"/export", long, lb.Failure, true},
			{"/charge", long, lb.Success, false},
		},
		"all routes":         {{"*", long, lb.Failure, true}, {"/charge", long, lb.Success, true}},
		"without a route":    {{"", long, lb.Failure, true}, {"", long, lb.Success, true}},
		"deadline too short": {{"/slow", time.Second, lb.Expired, true}, {"/slow", 2 * time.Second, lb.Success, false}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newService(t, "round-robin", instances(2),
					lb.WithBreaker(breaker.Config{ConsecutiveFailures: 3, OpenFor: time.Hour}))
				for _, step := range steps {
					var err error
					for n := range 100 {
						route := step.route
						if route == "*" {
							route = strconv.Itoa(n)
						}
						err = callRoute(t, s, route, step.timeout, step.result)
					}
					if errors.Is(err, breaker.ErrOpen) != step.rejected {
						t.Errorf("%+v: got %v", step, err)
					}
				}
			})
		})
	}
}

// TestInstanceThatWorksRejectsNothing: two of three calls fail, so the breaker opens because of its failure rate.
func TestInstanceThatWorksRejectsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "round-robin", instances(1), lb.WithBreaker(breaker.DefaultConfig()))
		for n := range 100 {
			if err := callRoute(t, s, "/", time.Minute,
				[]lb.Result{lb.Failure, lb.Failure, lb.Success}[n%3]); err != nil {
				t.Fatalf("call %d: %v", n, err)
			}
		}
		if state := endpoints(s)["i0000"].State; state != lb.Open {
			t.Errorf("the instance is %s, want open", state)
		}
	})
}

// TestRouteIsNotBlockedForLong: a broken route gets all probes.
func TestRouteIsNotBlockedForLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "round-robin", instances(1), lb.WithBreaker(breaker.DefaultConfig()))
		for range 20 {
			_ = callRoute(t, s, "/charge", time.Minute, lb.Failure)
		}
		for range 31 {
			time.Sleep(time.Second)
			_ = callRoute(t, s, "/rates", time.Minute, lb.Failure)
		}
		if err := callRoute(t, s, "/charge", time.Minute, lb.Success); err != nil {
			t.Error(err)
		}
	})
}

func TestShortDeadlinesOnAllRoutesBlockNoLongOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "round-robin", instances(1), lb.WithBreaker(breaker.DefaultConfig()))
		var calls sync.WaitGroup
		for n := range 40 {
			calls.Go(func() { _ = callRoute(t, s, strconv.Itoa(n), time.Second, lb.Expired) })
		}
		calls.Wait()
		short, long := callRoute(t, s, "/new", time.Second, lb.Expired),
			callRoute(t, s, "/new", time.Minute, lb.Success)
		if !errors.Is(short, breaker.ErrOpen) || long != nil {
			t.Errorf("got %v and %v, want an open breaker only for the short deadline", short, long)
		}
	})
}

// TestBadInstanceDoesNotGetAllCalls: a broken route opens the breakers of the good instances, and that of the bad one
// stays closed.
func TestBadInstanceDoesNotGetAllCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, "round-robin", instances(3), lb.WithBreaker(breaker.DefaultConfig()))
		failed := 0
		for n := range 200 {
			route, result := "/rates", lb.Failure
			if n >= 100 {
				route, result = "/charge", lb.Success
			}
			call, err := s.Acquire(t.Context(), lb.Query{Route: route})
			if err != nil {
				t.Fatal(err)
			}
			if call.Instance().ID == "i0000" {
				result, failed = lb.ServerError, failed+n/100
			}
			call.Done(lb.Outcome{Result: result})
		}
		if failed > 0 {
			t.Errorf("%d of 100 calls went to the bad instance, want none", failed)
		}
	})
}

func callRoute(t *testing.T, s *lb.Service, route string, timeout time.Duration, result lb.Result) error {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	call, err := s.Acquire(ctx, lb.Query{Route: route})
	if err != nil {
		return err
	}
	if result == lb.Expired {
		<-ctx.Done()
	}
	call.Done(lb.Outcome{Result: result})
	return nil
}
