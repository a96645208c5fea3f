package mesh

import (
	"context"
	"io"
	"net"
	"net/http"
	"runtime"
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
			WithBalancer(lb.WithOnChange(func(lb.Event) { events.Add(1) })))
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

// TestHedgesOwnTheirHeaders: the caller may change its request after the response, while another try is still running.
// The race detector finds a try that reads it.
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
			t.Errorf("with a budget of 1, 6 calls made %d tries; %d calls failed, %d tries were slow", tries, failed,
				slow.Load())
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
		if !tr.service("payments").budget.Spend() {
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

func TestTriesShareTheDeadline(t *testing.T) {
	client := func(s *testService, base *http.Transport, opts ...Option) *http.Client {
		transport := s.transport(append(opts, WithBase(base), sensitiveBreaker)...)
		return &http.Client{Transport: transport, Timeout: time.Second}
	}
	inVirtualTime(t, "hung instances", func(t *testing.T, s *testService, p *protocol) {
		var hung counter
		hang := hung.respondAfter(time.Minute)
		works := new(counter).respond(200)
		c := client(s, s.serveInMemory(p, hang, hang, works, works, works), WithRetries(2))
		for range 10 {
			get(t, c, 200, "200 ")
			synctest.Wait()
		}
		if hung.Load() != 2 {
			t.Errorf("the hung instances got %d tries, want one each", hung.Load())
		}
	})
	inVirtualTime(t, "all instances are slow", func(t *testing.T, s *testService, p *protocol) {
		var n counter
		slow := n.respondAfter(900 * time.Millisecond)
		c := client(s, s.serveInMemory(p, slow, slow))
		r, err := post(t, c, nil)
		checkResponse(t, r, err, 200, "")
		for range 3 {
			get(t, c, 200, "")
		}
		if n.Load() != 7 {
			t.Errorf("%d tries, want one for the POST and two for each GET", n.Load())
		}
	})
	inVirtualTime(t, "hedge meets the first try", func(t *testing.T, s *testService, p *protocol) {
		var running atomic.Bool
		charge := func(w http.ResponseWriter, _ *http.Request) {
			if running.Swap(true) {
				w.WriteHeader(http.StatusConflict)
			} else {
				time.Sleep(900 * time.Millisecond)
			}
		}
		c := s.client(WithBase(s.serveInMemory(p, charge, charge)), WithHedging(Hedging{After: time.Millisecond}))
		r, err := post(t, c, nil, "Idempotency-Key", "1")
		checkResponse(t, r, err, 200, "")
	})
	inVirtualTime(t, "POST without a connection", func(t *testing.T, s *testService, p *protocol) {
		c := client(s, s.serveInMemory(p, nil, new(counter).respond(200)))
		for range 2 {
			r, err := post(t, c, newStreamBody("ten"))
			checkResponse(t, r, err, 200, "200 ten")
		}
	})
}

// TestOnlyReadsAreHedged: the first request takes a minute, and the caller has no deadline.
func TestOnlyReadsAreHedged(t *testing.T) {
	for _, c := range []struct {
		method      string
		second      int // status
		status      int
		tries, wait int64
	}{
		{"GET", 200, 200, 2, 15}, {"HEAD", 200, 200, 2, 15}, {"GET", 404, 204, 2, 60}, {"GET", 503, 204, 2, 60},
		{"DELETE", 200, 204, 1, 60}, {"PUT", 200, 204, 1, 60}, {"POST", 200, 204, 1, 60},
	} {
		inVirtualTime(t, c.method, func(t *testing.T, s *testService, p *protocol) {
			var n counter
			h := func(w http.ResponseWriter, _ *http.Request) {
				status := c.second
				if n.Add(1) == 1 {
					time.Sleep(time.Minute)
					status = 204
				}
				w.WriteHeader(status)
			}
			start := time.Now()
			r, err := s.client(WithBase(s.serveInMemory(p, h, h, h))).
				Do(newRequest(t, c.method, p.url(), nil, "Idempotency-Key", "1"))
			checkResponse(t, r, err, c.status, "")
			if waited := time.Since(start); n.Load() != c.tries || waited != time.Duration(c.wait)*time.Second {
				t.Errorf("%d tries in %v, want %+v", n.Load(), waited, c)
			}
		})
	}
}

// TestOnlyOneOfSeveralConnectionsIsUsed: the connections to all instances are ready at the same moment.
func TestOnlyOneOfSeveralConnectionsIsUsed(t *testing.T) {
	for _, method := range []string{"POST", "GET"} {
		for _, text := range []string{"", "ten"} {
			inVirtualTime(t, method+" "+text, func(t *testing.T, s *testService, p *protocol) {
				var n, dials counter
				h := delayed(time.Second, n.respond(200))
				base := s.serveInMemory(p, h, h, h)
				dial, ready := base.DialContext, time.Now().Add(5*time.Second)
				base.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
					dials.Add(1)
					time.Sleep(time.Until(ready))
					conn, err := dial(ctx, network, address)
					return slowToClose{conn}, err
				}
				req := newRequest(t, method, p.url(), strings.NewReader(text))
				req.GetBody = nil
				r, err := s.client(WithBase(base)).Do(req)
				checkResponse(t, r, err, 200, "200 "+text)
				time.Sleep(time.Minute)
				if n.Load() != 1 || dials.Load() != 3 {
					t.Errorf("%d requests on %d connections, want 1 on 3", n.Load(), dials.Load())
				}
			})
		}
	}
}

// slowToClose gives net/http the time to write a request that was canceled.
type slowToClose struct{ net.Conn }

func (c slowToClose) Close() error {
	for range 100 {
		runtime.Gosched()
	}
	return c.Conn.Close()
}
