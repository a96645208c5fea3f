package mesh

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

func TestRetryOnAnotherInstance(t *testing.T) {
	for _, status := range []int{429, 502, 503, 504} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			s := newTestService(t)
			var bad, good counter
			s.serve(bad.respond(status))
			s.serve(good.respond(200))
			c := s.client()
			for range 4 {
				get(t, c, 200, "200 ")
			}
			if bad.Load() == 0 {
				t.Error("the failing instance was never called")
			}
		})
	}
}

func TestOtherResponsesAreNotRetried(t *testing.T) {
	for _, status := range []int{201, 404, 500, 501} {
		s := newTestService(t)
		var n counter
		s.serve(n.respond(status))
		s.serve(n.respond(status))
		get(t, s.client(), status, fmt.Sprintf("%d ", status))
		if n.Load() != 1 {
			t.Errorf("%d tries after status %d", n.Load(), status)
		}
	}
}

func TestPostIsRetriedOnlyIfAllowed(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*http.Request) *http.Request
		tries  int64
	}{
		"plain":           {func(r *http.Request) *http.Request { return r }, 1},
		"Idempotency-Key": {func(r *http.Request) *http.Request { r.Header.Set("Idempotency-Key", "1"); return r }, 2},
		"Retryable":       {func(r *http.Request) *http.Request { return r.WithContext(Retryable(r.Context())) }, 2},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestService(t)
			var n counter
			s.serve(n.respond(503))
			s.serve(n.respond(503))
			r, err := s.client(WithRetries(1)).Do(c.change(newRequest(t, "POST", "http://payments/", strings.NewReader("ten"))))
			checkResponse(t, r, err, 503, "503 ten")
			if n.Load() != c.tries {
				t.Errorf("%d tries, want %d", n.Load(), c.tries)
			}
		})
	}
}

func TestRequestThatWasNotSentIsRetried(t *testing.T) {
	for _, getBody := range []bool{true, false} {
		t.Run(fmt.Sprint("GetBody ", getBody), func(t *testing.T) {
			s := newTestService(t)
			s.refuse()
			s.refuse()
			var n counter
			s.serve(n.respond(200))
			c := s.client()
			for range 6 {
				stream := newStreamBody("ten")
				body := io.Reader(stream)
				if getBody {
					body = strings.NewReader("ten")
				}
				r, err := post(t, c, body)
				checkResponse(t, r, err, 200, "200 ten")
				if !getBody {
					eventually(t, "the body is closed", stream.closed.Load)
				}
			}
			if n.Load() != 6 {
				t.Errorf("%d of 6 calls arrived", n.Load())
			}
		})
	}
}

func TestRequestWithUsedBodyIsNotRetried(t *testing.T) {
	s := newTestService(t)
	var n counter
	s.serve(n.respond(503))
	s.serve(n.respond(503))
	body := newStreamBody("ten")
	r, err := post(t, s.client(), body, "Idempotency-Key", "1")
	checkResponse(t, r, err, 503, "503 ten")
	if n.Load() != 1 {
		t.Errorf("%d tries", n.Load())
	}
	eventually(t, "the body is closed", body.closed.Load)
}

func TestSecondRound(t *testing.T) {
	s := newTestService(t)
	var n counter
	s.serve(func(w http.ResponseWriter, r *http.Request) {
		if n.Load() < 2 {
			n.respond(503)(w, r)
		} else {
			n.respond(200)(w, r)
		}
	})
	s.serve(n.respond(503))
	get(t, s.client(WithRetries(5)), 200, "200 ")
}

func TestLastResponseIsReturnedInsteadOfLaterError(t *testing.T) {
	s := newTestService(t)
	s.serve(new(counter).respond(503))
	s.refuse()
	c := s.client(WithRetries(3))
	for range 4 {
		get(t, c, 503, "503 ")
	}
}

func TestRetryAfterHeader(t *testing.T) {
	for name, c := range map[string]struct {
		first    http.HandlerFunc // of the first call; later calls succeed
		others   int              // other instances
		status   int
		min, max time.Duration
	}{
		"503, another instance is called at once":    {new(counter).respond(503, "Retry-After", "60"), 1, 200, 0, time.Second},
		"503, the same instance is called later":     {new(counter).respond(503, "Retry-After", "1"), 0, 200, 900 * time.Millisecond, time.Minute},
		"503, the time is too long":                  {new(counter).respond(503, "Retry-After", "60"), 0, 503, 0, time.Second},
		"429, another instance is called later":      {new(counter).respond(429, "Retry-After", "1"), 1, 200, time.Second, time.Minute},
		"429, the time is too long for any instance": {new(counter).respond(429, "Retry-After", "60"), 1, 429, 0, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestService(t)
			var called atomic.Bool
			for range 1 + c.others {
				s.serve(func(w http.ResponseWriter, r *http.Request) {
					if called.CompareAndSwap(false, true) {
						c.first(w, r)
					} else {
						new(counter).respond(200)(w, r)
					}
				})
			}
			start := time.Now()
			get(t, s.client(), c.status, fmt.Sprintf("%d ", c.status))
			if d := time.Since(start); d < c.min || d > c.max {
				t.Errorf("it took %v", d)
			}
		})
	}
}

func TestRetryAfterFormats(t *testing.T) {
	for value, want := range map[string][2]time.Duration{
		"3": {3 * time.Second, 3 * time.Second},
		time.Now().Add(time.Minute).UTC().Format(http.TimeFormat): {50 * time.Second, time.Minute},
		"99999999999":             {maxRetryAfter + 1, 1 << 62},
		"99999999999999999999999": {maxRetryAfter + 1, 1 << 62},
		"":                        {}, "-1": {}, "-99999999999999999999999": {}, "soon": {}, "Thu, 01 Jan 1970 00:00:00 GMT": {},
	} {
		got := retryAfter(&http.Response{Header: http.Header{"Retry-After": {value}}})
		if got < want[0] || got > want[1] {
			t.Errorf("%q is parsed as %v", value, got)
		}
	}
}

// TestBodyMayTakeLongerThanTryTimeout: failsafe-go canceled the context of a try before its body was read (issues #65 and
// #123).
func TestBodyMayTakeLongerThanTryTimeout(t *testing.T) {
	s := newTestService(t)
	const timeout = 50 * time.Millisecond
	s.serve(func(w http.ResponseWriter, _ *http.Request) {
		w.(http.Flusher).Flush()
		time.Sleep(3 * timeout)
		fmt.Fprint(w, "late")
	})
	get(t, s.client(WithTryTimeout(timeout)), 200, "late")
	get(t, s.client(WithTryTimeout(timeout), WithHedging(Hedging{After: time.Second})), 200, "late")
}

func TestTryTimeout(t *testing.T) {
	s := newTestService(t)
	s.serve(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body); <-r.Context().Done() })
	_, err := post(t, s.client(WithTryTimeout(20*time.Millisecond)), strings.NewReader("ten"))
	var timeout interface{ Timeout() bool }
	if !errors.As(err, &timeout) || !timeout.Timeout() || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v", err)
	}
}

// TestBudgetLimitsRetries: failsafe-go also canceled running tries when the budget was exhausted (issue #141).
func TestBudgetLimitsRetries(t *testing.T) {
	s := newTestService(t)
	var n counter
	s.serve(n.respond(503))
	s.serve(n.respond(503))
	c := s.client(WithBudget(Budget{Share: 0.2, Floor: -1}), noBreaker)
	for range 50 {
		get(t, c, 503, "503 ")
	}
	if n.Load() != 60 {
		t.Errorf("50 calls made %d tries, want 60", n.Load())
	}
}

func TestThrottling(t *testing.T) {
	s := newTestService(t)
	var n counter
	s.serve(n.respond(429))
	c := s.client(WithRetries(0))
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
		t.Errorf("%d of 300 calls were throttled, %d arrived", throttled, n.Load())
	}
}

func TestFailuresDoNotThrottle(t *testing.T) {
	s := newTestService(t)
	s.serve(new(counter).respond(500))
	c := s.client(noBreaker)
	for range 100 {
		get(t, c, 500, "500 ")
	}
}

// inVirtualTime runs a subtest for HTTP/1 and for HTTP/2.
func inVirtualTime(t *testing.T, name string, f func(*testing.T, *testService, *protocol)) {
	for version, p := range protocols() {
		if p.tls == nil {
			t.Run(name+"/"+version, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { f(t, newTestService(t), p) })
			})
		}
	}
}

// respondAfter returns a handler that responds after d, without reading the body.
func (n *counter) respondAfter(d time.Duration) http.HandlerFunc {
	return func(http.ResponseWriter, *http.Request) {
		n.Add(1)
		time.Sleep(d)
	}
}

func TestUploads(t *testing.T) {
	large := make([]byte, 8<<20)
	inVirtualTime(t, "slow caller", func(t *testing.T, s *testService, p *protocol) {
		body, feed := io.Pipe()
		go func() {
			for range 3 {
				_, _ = io.WriteString(feed, "a")
				time.Sleep(time.Minute)
			}
			_ = feed.Close()
		}()
		r, err := post(t, s.client(WithBase(s.serveInMemory(p, new(counter).respond(200)))), body)
		checkResponse(t, r, err, 200, "200 aaa")
	})
	inVirtualTime(t, "slow instance", func(t *testing.T, s *testService, p *protocol) {
		var tries atomic.Int64
		read := func(_ http.ResponseWriter, r *http.Request) {
			tries.Add(1)
			for range 20 {
				time.Sleep(time.Second)
				_, _ = io.CopyN(io.Discard, r.Body, r.ContentLength/20)
			}
		}
		c := s.client(WithBase(s.serveInMemory(p, read, read)))
		c.Timeout = 25 * time.Second
		r, err := post(t, c, bytes.NewReader(large), "Idempotency-Key", "1")
		checkResponse(t, r, err, 200, "")
		if tries.Load() != 1 {
			t.Errorf("%d tries, want 1", tries.Load())
		}
	})
	inVirtualTime(t, "instance does not read", func(t *testing.T, s *testService, p *protocol) {
		c := s.client(WithBase(s.serveInMemory(p, new(counter).respondAfter(time.Minute))))
		if _, err := post(t, c, bytes.NewReader(large)); !errors.Is(err, errTryTimeout) {
			t.Errorf("got %v", err)
		}
	})
}

func TestTriesShareTheDeadline(t *testing.T) {
	client := func(s *testService, base *http.Transport) *http.Client {
		return &http.Client{Transport: s.transport(WithBase(base), sensitiveBreaker), Timeout: time.Second}
	}
	inVirtualTime(t, "hung instances", func(t *testing.T, s *testService, p *protocol) {
		var hung counter
		hang := hung.respondAfter(time.Minute)
		c := client(s, s.serveInMemory(p, hang, hang, new(counter).respond(200)))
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
	for name, budget := range map[string]Budget{"with budget": {}, "without budget": {Share: -1, Floor: -1}} {
		inVirtualTime(t, "POST with a slow connection "+name, func(t *testing.T, s *testService, p *protocol) {
			var n counter
			base := s.serveInMemory(p, n.respond(200))
			dial, ready := base.DialContext, time.Now().Add(900*time.Millisecond)
			base.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
				time.Sleep(time.Until(ready))
				return dial(ctx, network, address)
			}
			c := s.client(WithBase(base), WithBudget(budget))
			c.Timeout = time.Second
			r, err := post(t, c, newStreamBody("ten"))
			checkResponse(t, r, err, 200, "200 ten")
			if n.Load() != 1 {
				t.Errorf("the POST arrived %d times", n.Load())
			}
		})
	}
	inVirtualTime(t, "second try meets the first", func(t *testing.T, s *testService, p *protocol) {
		var running atomic.Bool
		charge := func(w http.ResponseWriter, _ *http.Request) {
			if running.Swap(true) {
				w.WriteHeader(http.StatusConflict)
			} else {
				time.Sleep(900 * time.Millisecond)
			}
		}
		r, err := post(t, client(s, s.serveInMemory(p, charge, charge)), nil, "Idempotency-Key", "1")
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

func TestOptionsOfOneCall(t *testing.T) {
	inVirtualTime(t, "TryTimeout and NoRetry", func(t *testing.T, s *testService, p *protocol) {
		var n counter
		slow := n.respondAfter(time.Minute)
		c := s.client(WithBase(s.serveInMemory(p, slow, slow)), sensitiveBreaker, WithHedging(Hedging{After: 1}))
		request, ctx := newRequest(t, "GET", p.url(), nil), NoRetry(t.Context())
		for range 3 { // These calls open no breaker.
			if _, err := c.Do(request.WithContext(TryTimeout(ctx, time.Millisecond))); !errors.Is(err, errTryTimeout) {
				t.Errorf("got %v", err)
			}
		}
		r, err := c.Do(request.WithContext(TryTimeout(ctx, 0)))
		checkResponse(t, r, err, 200, "")
		if n.Load() != 4 {
			t.Errorf("4 calls made %d tries", n.Load())
		}
	})
}

func TestFilterAndZone(t *testing.T) {
	s := newTestService(t)
	for range 3 {
		s.serve(new(counter).respond(200))
	}
	instances, _ := s.registry.Discover("payments")
	for _, i := range instances {
		i.Zone = i.ID
		if _, err := s.registry.Register(i); err != nil {
			t.Fatal(err)
		}
	}
	c := s.client(WithBalancer(lb.WithFilter(`zone != "p1"`)))
	d, err := NewDialer(lb.Local(s.registry))
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	request := newRequest(t, "GET", "http://payments/", nil)
	contexts := map[string]context.Context{"p2": WithZone(t.Context(), "p2"), "p3": WithFilter(t.Context(), `zone == "p3"`)}
	for want, ctx := range contexts {
		for range 4 {
			r, err := c.Do(request.WithContext(ctx))
			checkResponse(t, r, err, 200, "200 ")
			conn, err := d.DialContext(ctx, "tcp", "payments")
			if err != nil {
				t.Fatal(err)
			}
			_, port := splitHostPort(conn.RemoteAddr().String())
			_ = conn.Close()
			if i, _ := InstanceOf(r); i.ID != want || i.Port != port {
				t.Errorf("called %s at port %d and dialed port %d, want %s", i.ID, i.Port, port, want)
			}
		}
	}
	_, err = c.Do(request.WithContext(WithFilter(t.Context(), `zone == "p1"`)))
	if !errors.Is(err, registry.ErrNoHealthyInstances) {
		t.Errorf("no instance matches both filters: %v", err)
	}
}
