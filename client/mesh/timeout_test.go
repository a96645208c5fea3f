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
)

// TestBodyMayTakeLongerThanTryTimeout: failsafe-go canceled the context of a try before its body was read (issues #65 and
// #123).
func TestBodyMayTakeLongerThanTryTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServiceInMemory(t)
		const timeout = 50 * time.Millisecond
		s.serve(func(w http.ResponseWriter, _ *http.Request) {
			w.(http.Flusher).Flush()
			time.Sleep(3 * timeout)
			fmt.Fprint(w, "late")
		})
		get(t, s.client(WithTryTimeout(timeout)), 200, "late")
		get(t, s.client(WithTryTimeout(timeout), WithHedging(Hedging{After: time.Second})), 200, "late")
	})
}

func TestTryTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServiceInMemory(t)
		s.serve(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body); <-r.Context().Done() })
		_, err := post(t, s.client(WithTryTimeout(20*time.Millisecond)), strings.NewReader("ten"))
		var timeout interface{ Timeout() bool }
		if !errors.As(err, &timeout) || !timeout.Timeout() || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want a timeout", err)
		}
	})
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
			t.Errorf("got %v, want %v", err, errTryTimeout)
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
				t.Errorf("the POST arrived %d times, want 1", n.Load())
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
