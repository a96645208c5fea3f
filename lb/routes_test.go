package lb_test

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/lb"
)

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
			{"/rates", long, lb.Failure, true}, {"/export", long, lb.Failure, true}, {"/charge", long, lb.Success, false},
		},
		"all routes":         {{"*", long, lb.Failure, true}, {"/charge", long, lb.Success, true}},
		"without a route":    {{"", long, lb.Failure, true}, {"", long, lb.Success, true}},
		"deadline too short": {{"/slow", time.Second, lb.Expired, true}, {"/slow", 2 * time.Second, lb.Success, false}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newService(t, "round-robin", instances(2), lb.WithBreaker(breaker.Config{ConsecutiveFailures: 3, OpenFor: time.Hour}))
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
			if err := callRoute(t, s, "/", time.Minute, []lb.Result{lb.Failure, lb.Failure, lb.Success}[n%3]); err != nil {
				t.Fatalf("call %d: %v", n, err)
			}
		}
		if state := endpoints(s)["i0000"].State; state != lb.Open {
			t.Errorf("the instance is %s, want open", state)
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
