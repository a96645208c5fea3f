package mesh

import (
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/lb"
)

func TestThrottleProbability(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		th := newThrottle()
		for _, step := range []struct {
			accepted, rejected int
			wait               time.Duration
			want               float64
		}{{100, 100, 0, 0}, {0, 200, 0, 200.0 / 401}, {0, 0, throttleWindow, 0}} {
			th.random = func() float64 { return 1 } // All are sent.
			for n := range step.accepted + step.rejected {
				th.admit()
				if n < step.accepted {
					th.count(lb.Outcome{})
				} else {
					th.count(lb.Outcome{Result: lb.Rejected})
				}
			}
			time.Sleep(step.wait)
			if p := th.dropProbability(); math.Abs(p-step.want) > 0.002 {
				t.Errorf("after %+v: probability %v, want %v", step, p, step.want)
			}
		}
	})
}

func TestFewRejectionsDoNotThrottle(t *testing.T) {
	th := newThrottle()
	th.random = func() float64 { return 0 }
	for range minRejections {
		if !th.admit() {
			t.Fatal("a request was dropped")
		}
		th.count(lb.Outcome{Result: lb.Rejected})
	}
	if th.admit() {
		t.Error("no request was dropped")
	}
}

// TestThrottleCountsSentRequests: go-zero counted requests at their end, which is late by the time of a request (issue
// #5011).
func TestThrottleCountsSentRequests(t *testing.T) {
	th := newThrottle()
	th.random = func() float64 { return 0.5 }
	for range minRejections {
		th.admit()
	}
	for range minRejections {
		th.count(lb.Outcome{Result: lb.Rejected})
	}
	for range 5 {
		th.count(lb.Outcome{})
	}
	if !th.admit() {
		t.Error("a request was dropped after 10 requests, of which 5 were accepted")
	}
	th.window.add(windowCounts{calls: 20}) // running requests
	if th.admit() {
		t.Error("a request was admitted with 20 more requests running")
	}
}

func TestThrottling(t *testing.T) {
	s := newTestService(t)
	var n counter
	s.serve(n.respond(429))
	c := s.client(WithThrottling())
	throttled := 0
	for range 300 {
		r, err := c.Get("http://payments/")
		if errors.Is(err, ErrThrottled) {
			throttled++
		} else {
			checkResponse(t, r, err, 429, "429 ")
		}
	}
	if throttled < 200 || int(n.Load()) != 300-throttled {
		t.Errorf("%d of 300 calls were throttled, %d arrived, want at least 200 throttled and the rest to arrive", throttled, n.Load())
	}
}

func TestFailuresDoNotThrottle(t *testing.T) {
	s := newTestService(t)
	s.serve(new(counter).respond(500))
	c := s.client(WithThrottling())
	for range 100 {
		get(t, c, 500, "500 ")
	}
}
