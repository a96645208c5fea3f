package mesh

import (
	"context"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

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
			r, err := s.client(WithBase(s.serveInMemory(p, h, h, h))).Do(newRequest(t, c.method, p.url(), nil, "Idempotency-Key", "1"))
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
