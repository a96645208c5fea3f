package mesh

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/lb"
)

// newSlowInstance returns a service with an instance that does not respond and one that does.
func newSlowInstance(t *testing.T) (s *testService, slow, fast *counter) {
	s, slow, fast = newServiceInMemory(t), &counter{}, &counter{}
	s.serve(func(_ http.ResponseWriter, r *http.Request) {
		slow.Add(1)
		<-r.Context().Done()
	})
	s.serve(fast.respond(200))
	return s, slow, fast
}

func delayed(d time.Duration, h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) { time.Sleep(d); h(w, r) }
}

// TestHedgingAvoidsSlowInstance also checks that the canceled tries do not count as failures, as in gRPC proposal #558.
func TestHedgingAvoidsSlowInstance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, slow, fast := newSlowInstance(t)
		var events atomic.Int64
		tr := s.transport(WithHedging(Hedging{After: 5 * time.Millisecond}), sensitiveBreaker,
			WithOnChange(func(lb.Event) { events.Add(1) }))
		for range 20 {
			get(t, &http.Client{Transport: tr}, 200, "200 ")
		}
		if slow.Load() == 0 || fast.Load() != 20 {
			t.Errorf("%d and %d tries, want some and 20", slow.Load(), fast.Load())
		}
		eventually(t, "no call is in flight", func() bool { return inFlight(tr) == 0 })
		if events.Load() > 0 {
			t.Error("the state of an instance has changed")
		}
	})
}

func TestOnlyRepeatableCallsAreHedged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServiceInMemory(t)
		var n counter
		s.serve(delayed(30*time.Millisecond, n.respond(200)))
		s.serve(delayed(30*time.Millisecond, n.respond(200)))
		c := s.client(WithHedging(Hedging{After: time.Millisecond}))
		r, err := post(t, c, strings.NewReader("ten"))
		checkResponse(t, r, err, 200, "200 ten")
		r, err = post(t, c, newStreamBody("ten"), "Idempotency-Key", "1")
		checkResponse(t, r, err, 200, "200 ten")
		if n.Load() != 2 {
			t.Errorf("2 calls made %d tries, want 2", n.Load())
		}
		r, err = post(t, c, strings.NewReader("ten"), "Idempotency-Key", "1")
		checkResponse(t, r, err, 200, "200 ten")
		if n.Load() < 3 {
			t.Error("the last call was not counted")
		}
	})
}

// TestUnreadStreamIsNotHedged while the first connection is being dialed.
func TestUnreadStreamIsNotHedged(t *testing.T) {
	s := newTestService(t)
	s.serve(new(counter).respond(200))
	s.serve(new(counter).respond(200))
	var dials atomic.Int64
	base := &http.Transport{DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
		if dials.Add(1) == 1 {
			time.Sleep(20 * time.Millisecond)
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}}
	c := s.client(WithHedging(Hedging{After: time.Millisecond}), WithBase(base))
	r, err := post(t, c, newStreamBody("ten"), "Idempotency-Key", "1")
	checkResponse(t, r, err, 200, "200 ten")
	if n := dials.Load(); n != 1 {
		t.Errorf("%d instances were called, want 1", n)
	}
}

// TestHedgesOwnTheirHeaders: the caller may change its request after the response, while another try is still running. The
// race detector finds a try that reads it.
func TestHedgesOwnTheirHeaders(t *testing.T) {
	s := newTestService(t)
	var n counter
	for range 3 {
		s.serve(func(w http.ResponseWriter, r *http.Request) {
			if n.Load()%3 == 0 {
				time.Sleep(2 * time.Millisecond)
			}
			n.respond(200)(w, r)
		})
	}
	tr := s.transport(WithHedging(Hedging{After: 100 * time.Microsecond, Max: 2}), WithBudget(Budget{Floor: 1e6}))
	for _, trailer := range []http.Header{nil, {"Sum": nil}} {
		req := newRequest(t, "PUT", "http://payments/", nil)
		req.Trailer = trailer
		for i := range 100 {
			req.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader("ten")), nil }
			req.Body, _ = req.GetBody()
			req.ContentLength = -1
			req.Header.Set("Number", strconv.Itoa(i))
			if trailer != nil {
				req.Trailer.Set("Sum", strconv.Itoa(i))
			}
			r, err := tr.RoundTrip(req)
			checkResponse(t, r, err, 200, "200 ten")
		}
	}
	if n.Load() <= 200 {
		t.Error("no call was hedged")
	}
}

func TestBudgetLimitsHedges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, slow, fast := newSlowInstance(t)
		c := s.client(WithHedging(Hedging{After: 50 * time.Millisecond}), WithBudget(Budget{Share: -1, Floor: 0.1}),
			WithTryTimeout(200*time.Millisecond), WithRetries(0))
		failed := int64(0)
		for range 6 {
			r, err := c.Get("http://payments/")
			if err != nil {
				failed++
				continue
			}
			r.Body.Close()
		}
		if tries := slow.Load() + fast.Load(); tries != 7 || failed != slow.Load()-1 {
			t.Errorf("with a budget of 1, 6 calls made %d tries; %d calls failed, %d tries were slow", tries, failed, slow.Load())
		}
	})
}

func TestHedgeNeedsAnotherInstance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServiceInMemory(t)
		var n counter
		s.serve(delayed(20*time.Millisecond, n.respond(200)))
		tr := s.transport(WithHedging(Hedging{After: time.Millisecond}), WithBudget(Budget{Share: -1, Floor: 0.1}))
		get(t, &http.Client{Transport: tr}, 200, "200 ")
		if n.Load() != 1 {
			t.Errorf("%d tries, want 1", n.Load())
		}
		if !tr.service("payments").budget.spend() {
			t.Error("the budget was not refunded")
		}
	})
}

func TestRunningHedgeIsUsedAfterFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServiceInMemory(t)
		s.serve(delayed(30*time.Millisecond, new(counter).respond(503)))
		s.serve(delayed(60*time.Millisecond, new(counter).respond(200)))
		c := s.client(WithHedging(Hedging{After: 5 * time.Millisecond}), WithRetries(0))
		for range 4 {
			get(t, c, 200, "200 ")
		}
	})
}

func TestHedgingDelay(t *testing.T) {
	l := &latencies{percentile: 0.9}
	h := Hedging{Percentile: 0.9, After: 5}
	for i := range latencyUpdate - 1 {
		l.add(time.Duration(i))
		if h.delay(l) != never {
			t.Fatalf("the delay is known after %d response times", i+1)
		}
	}
	l.add(latencyUpdate - 1)
	if d := h.delay(l); d != 28 {
		t.Errorf("the 90th percentile of 0 to 31 is %d, want 28", d)
	}
	for range 2 * latencyWindow {
		l.add(1)
	}
	if d := h.delay(l); d != h.After {
		t.Errorf("the delay is %d, less than the minimum of %d", d, h.After)
	}
}

func TestHedgingMeasuresResponseTimes(t *testing.T) {
	s := newTestService(t)
	s.serve(new(counter).respond(200))
	tr := s.transport(WithHedging(Hedging{Percentile: 0.99}))
	for range latencyUpdate {
		get(t, &http.Client{Transport: tr}, 200, "200 ")
	}
	if d := time.Duration(tr.service("payments").latencies.value.Load()); d == 0 || d > time.Second {
		t.Errorf("the 99th percentile is %v, want up to 1 s", fmt.Sprint(d))
	}
}
