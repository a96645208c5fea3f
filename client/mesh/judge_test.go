package mesh

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/client/outcome"
	"github.com/musterhq/muster/lb"
)

// TestBrokenPathBlocksNoOther: all instances respond with an error to one path, and hang on another one.
func TestBrokenPathBlocksNoOther(t *testing.T) {
	for _, strategy := range lb.Strategies() {
		t.Run(strategy, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newServiceInMemory(t)
				mux := http.NewServeMux()
				mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
					_, _ = io.WriteString(w, "charged")
				})
				mux.HandleFunc("/report", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(500) })
				mux.HandleFunc("/slow", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
				for range 3 {
					s.serve(mux.ServeHTTP)
				}
				tr := s.transport(WithStrategy(strategy))
				c := &http.Client{Transport: tr}
				for range 30 {
					for range 4 {
						if r, err := c.Get("http://payments/report"); err == nil {
							r.Body.Close()
						}
					}
					ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
					if r, err := tr.RoundTrip(newRequest(t, "GET", "http://payments/slow", nil).
						WithContext(ctx)); err == nil {
						r.Body.Close()
					}
					cancel()
					get(t, c, 200, "charged")
				}
			})
		})
	}
}

// TestBadInstance responds with errors immediately, while the others take some time.
func TestBadInstance(t *testing.T) {
	for _, strategy := range lb.Strategies() {
		t.Run(strategy, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newServiceInMemory(t)
				for range 2 {
					s.serve(func(http.ResponseWriter, *http.Request) { time.Sleep(2 * time.Millisecond) })
				}
				var bad counter
				// Without the time of a round trip, a caller could make all its calls before another instance has
				// responded once.
				s.serve(delayed(200*time.Microsecond, bad.respond(500)))
				c := s.client(WithStrategy(strategy))
				var callers sync.WaitGroup
				for range 8 {
					callers.Go(func() {
						for range 75 {
							if r, err := c.Get("http://payments/"); err == nil {
								_, _ = io.Copy(io.Discard, r.Body)
								r.Body.Close()
							}
						}
					})
				}
				callers.Wait()
				if n := bad.Load(); n > 150 { // Without avoiding it, 200.
					t.Errorf("%d of 600 calls went to the bad instance, want at most 150", n)
				}
			})
		})
	}
}

// TestRecoveredServiceOfStreams: its breaker must close when the headers of a stream arrive. No stream ends.
func TestRecoveredServiceOfStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, accept := range []string{"", "text/event-stream"} {
			s := newServiceInMemory(t)
			var ill atomic.Bool
			ill.Store(true)
			s.serve(func(w http.ResponseWriter, r *http.Request) {
				if ill.Load() {
					panic(http.ErrAbortHandler)
				}
				_ = http.NewResponseController(w).Flush()
				<-r.Context().Done()
			})
			config := breaker.Config{ConsecutiveFailures: 3, OpenFor: 50 * time.Millisecond, ProbesToClose: 2}
			tr := s.transport(WithBalancer(lb.WithBreaker(config)), WithRetries(0))
			listen := func() error {
				r, err := tr.RoundTrip(newRequest(t, "GET", "http://payments/", nil, "Accept", accept))
				if err == nil {
					t.Cleanup(func() { _ = r.Body.Close() })
				}
				return err
			}
			hasState := func(want lb.State) bool {
				_ = listen()
				return tr.service("payments").balancer.Endpoints()[0].State == want
			}
			eventually(t, "the breaker opens", func() bool { return hasState(lb.Open) })
			ill.Store(false)
			eventually(t, "the breaker closes", func() bool { return hasState(lb.Ready) })
		}
	})
}

// TestRestartBreaksStreams: they count as failed, but open no breaker.
func TestRestartBreaksStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServiceInMemory(t)
		server := s.serve(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/events" {
				_ = http.NewResponseController(w).Flush()
				<-r.Context().Done()
			}
		})
		tr := s.transport(WithStrategy("adaptive"), sensitiveBreaker)
		c := &http.Client{Transport: tr}
		var bodies []io.ReadCloser
		for range 20 {
			r, err := c.Get("http://payments/events")
			if err != nil {
				t.Fatal(err)
			}
			bodies = append(bodies, r.Body)
		}
		time.Sleep(lb.MinResponseWait)
		server.CloseClientConnections()
		for _, b := range bodies {
			if _, err := io.ReadAll(b); err == nil {
				t.Error("the stream did not break")
			}
			_ = b.Close()
		}
		get(t, c, 200, "")
		tr.endpoints(func(_ string, e *lb.Endpoint) {
			if e.State != lb.Ready || e.ConsecutiveFailures > 0 || e.SuccessRate == 1 {
				t.Errorf("got %+v, want a ready instance at which only the streams have failed", e)
			}
		})
	})
}

// TestLongPollsAreNoLoad: two instances have waiting long polls, and a new one has none.
func TestLongPollsAreNoLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServiceInMemory(t)
		polling, calls := make(chan struct{}, 40), [3]atomic.Int64{}
		serve := func(n int) {
			s.serve(func(_ http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/poll" {
					polling <- struct{}{}
					<-r.Context().Done()
					return
				}
				calls[n].Add(1)
				time.Sleep(5 * time.Millisecond)
			})
		}
		serve(0)
		serve(1)
		tr := s.transport(WithStrategy("adaptive"))
		c := &http.Client{Transport: tr}
		ctx, cancel := context.WithCancel(t.Context())
		var polls sync.WaitGroup
		defer polls.Wait()
		defer cancel()
		for range 40 {
			polls.Go(func() {
				if r, err := tr.RoundTrip(newRequest(t, "GET", "http://payments/poll", nil).
					WithContext(WithStream(ctx))); err == nil {
					r.Body.Close()
				}
			})
		}
		for range 40 {
			<-polling
		}
		serve(2)
		eventually(t, "the new instance is used", func() bool { get(t, c, 200, ""); return calls[2].Load() > 0 })
		var callers sync.WaitGroup
		for range 8 {
			callers.Go(func() {
				for range 50 {
					if r, err := c.Get("http://payments/"); err == nil {
						r.Body.Close()
					}
				}
			})
		}
		callers.Wait()
		if n := calls[2].Load(); n > 300 {
			t.Errorf("%d of 400 calls went to the new instance, want at most 300", n)
		}
	})
}

// TestErrorsNameTheirCause, even when the call is not retried any more.
func TestErrorsNameTheirCause(t *testing.T) {
	for name, c := range map[string]struct {
		url     string
		respond http.HandlerFunc
		options []Option
		is      error
		cause   string
	}{
		"TLS": {
			"https://payments/", nil, []Option{sensitiveBreaker}, http.ErrSchemeMismatch, "HTTP response to HTTPS",
		},
		"exhausted budget": {"http://payments/", func(http.ResponseWriter, *http.Request) {
			panic(http.ErrAbortHandler)
		},
			[]Option{noBreaker, WithBudget(Budget{Floor: -1, Share: -1})}, io.EOF, "retry budget exhausted"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestService(t)
			s.serve(func(w http.ResponseWriter, r *http.Request) { c.respond(w, r) })
			client := s.client(c.options...)
			var err error
			for range 500 {
				var r *http.Response
				if r, err = client.Get(c.url); err == nil {
					r.Body.Close()
				} else if errors.Is(err, c.is) {
					break
				}
			}
			if !errors.Is(err, c.is) || !strings.Contains(err.Error(), c.cause) {
				t.Errorf("got %v, want %q", err, c.cause)
			}
		})
	}
}

// TestMistakesOfTheCallerDoNotCount: the breaker would open at the first failure.
func TestMistakesOfTheCallerDoNotCount(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, p *protocol) {
		s := newTestService(t)
		defer s.start(new(counter).respond(200), p).kill()
		c := s.client(WithBase(p.base()), sensitiveBreaker)
		mistakes := map[string]func(*http.Request){
			"header":     func(r *http.Request) { r.Header.Set("Authorization", "token\n") },
			"long body":  func(r *http.Request) { r.ContentLength = 1 },
			"short body": func(r *http.Request) { r.ContentLength = 10 },
			"query":      func(r *http.Request) { r.URL.RawQuery = "\n" },
		}
		if p.major == 2 { // A wrong length looks like a reset of the stream, which opens no breaker.
			delete(mistakes, "short body")
			delete(mistakes, "long body")
			mistakes["query"] = func(r *http.Request) { r.Header.Set("Connection", "other") }
		}
		for name, change := range mistakes {
			r, err := c.Do(newRequest(t, "PUT", p.url(), strings.NewReader("ten")))
			checkResponse(t, r, err, 200, "200 ten")
			wrong := newRequest(t, "PUT", p.url(), strings.NewReader("ten"))
			change(wrong)
			_, err = c.Do(wrong)
			if e, ok := errors.AsType[*TryError](err); !ok || e.Tries != 1 {
				t.Errorf("%s: got %v, want an error after one try", name, err)
			}
			c.Transport.(*Transport).endpoints(func(_ string, e *lb.Endpoint) {
				if e.ConsecutiveFailures > 0 {
					t.Errorf("%s counts as a failure of the instance: %v", name, e.LastFailure)
				}
			})
		}
	})
}

// TestFailedReadDoesNotHideAnInvalidRequest forces a rare order of events: net/http sees its read fail on the closed
// connection before it sees the error of the write.
func TestFailedReadDoesNotHideAnInvalidRequest(t *testing.T) {
	for name, failRead := range map[string]func(*net.TCPConn) error{
		"closed":      (*net.TCPConn).Close,
		"end of file": (*net.TCPConn).CloseRead,
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestService(t)
			s.serve(new(counter).respond(200))

			conns := make(chan *closeNotifyingConn, 1)
			base := &http.Transport{DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
				conn, err := new(net.Dialer).DialContext(ctx, network, address)
				if err != nil {
					return nil, err
				}
				notifying := &closeNotifyingConn{Conn: conn, closed: make(chan struct{})}
				conns <- notifying
				return notifying, nil
			}}
			hooks := &httptrace.ClientTrace{WroteRequest: func(httptrace.WroteRequestInfo) {
				conn := <-conns
				_ = failRead(conn.Conn.(*net.TCPConn))
				<-conn.closed // net/http calls Close after it has reported the failed read.
			}}

			request := newRequest(t, "GET", "http://payments/", nil)
			request.URL.RawQuery = "\n"
			_, err := s.client(WithBase(base)).Do(request.WithContext(httptrace.WithClientTrace(t.Context(), hooks)))
			if e, ok := errors.AsType[*TryError](err); !ok || e.Tries != 1 {
				t.Fatalf("got %v, want an error after one try", err)
			}
			if !strings.Contains(err.Error(), "control character") {
				t.Errorf("got %v, want the error of the write", err)
			}
		})
	}
}

// closeNotifyingConn closes a channel when Close is first called.
type closeNotifyingConn struct {
	net.Conn
	once   sync.Once
	closed chan struct{}
}

func (c *closeNotifyingConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// TestUploadThatTheInstanceBreaksOffIsRetried: the write fails too, but the request is valid.
func TestUploadThatTheInstanceBreaksOffIsRetried(t *testing.T) {
	s := newTestService(t)
	s.serveConns(func(conn net.Conn) {
		_, _ = conn.Read(make([]byte, 1))
		_ = conn.(*net.TCPConn).CloseWrite()
		<-t.Context().Done()
	})

	const moreThanSocketsBuffer = 64 << 20
	body := bytes.NewReader(make([]byte, moreThanSocketsBuffer))
	_, err := s.client().Do(newRequest(t, "PUT", "http://payments/", body))
	if e, ok := errors.AsType[*TryError](err); !ok || e.Tries != 2 {
		t.Errorf("got %v, want an error after two tries", err)
	}
	if o, _ := outcome.Find(err); o.Cause != outcome.ConnectionBroken {
		t.Errorf("got %v, want an error of the network", err)
	}
}

func TestInstanceThatFailsEveryCallOpensItsBreaker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServiceInMemory(t)
		var n counter
		s.serve(func(http.ResponseWriter, *http.Request) {
			n.Add(1)
			panic(http.ErrAbortHandler)
		})
		s.serve(new(counter).respond(200))
		s.serve(new(counter).respond(200))
		tr := s.transport(WithRetries(0), WithBalancer(lb.WithEjection(lb.Ejection{ConsecutiveFailures: -1})))
		for range 100 {
			callAndRead(tr, newRequest(t, "GET", "http://payments/", nil))
		}
		if n.Load() != 10 {
			t.Errorf("the instance got %d of 100 calls, want 10", n.Load())
		}
	})
}

// TestInstanceThatBreaksOffIsAvoided: its headers are the fastest, and report success.
func TestInstanceThatBreaksOffIsAvoided(t *testing.T) {
	for name, end := range map[string]func(*http.Request){
		"closes": func(*http.Request) { time.Sleep(time.Millisecond); panic(http.ErrAbortHandler) },
		"stalls": func(r *http.Request) { <-r.Context().Done() },
	} {
		inVirtualTime(t, name, func(t *testing.T, s *testService, p *protocol) {
			var bad counter
			good := delayed(5*time.Millisecond, new(counter).respond(200))
			base := s.serveInMemory(p, good, good,
				delayed(200*time.Microsecond, func(w http.ResponseWriter, r *http.Request) {
					bad.Add(1)
					w.Header().Set("Content-Length", "10")
					w.(http.Flusher).Flush()
					end(r)
				}))
			c := s.client(WithBase(base), WithStrategy("adaptive"))
			for range 200 {
				step{Method: "POST", Path: "/", Timeout: 500 * time.Millisecond}.call(t.Context(), c, "")
				time.Sleep(50 * time.Millisecond)
			}
			if bad.Load() > 30 {
				t.Errorf("the bad instance got %d of 200 calls, want at most 30", bad.Load())
			}
		})
	}
}

func TestResetDuringUploadIsRetried(t *testing.T) {
	p := protocols()["unencrypted HTTP2"]
	synctest.Test(t, func(t *testing.T) {
		s := newTestService(t)
		reset := func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }
		c := s.client(WithBase(s.serveInMemory(p, reset, func(_ http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
		})))
		for range 2 {
			r, err := c.Do(newRequest(t, "PUT", p.url(), strings.NewReader(strings.Repeat("a", 2<<20))))
			checkResponse(t, r, err, 200, "")
		}
	})
}

func TestAcceptHeaderOfAStream(t *testing.T) {
	for accept, want := range map[string]bool{
		"text/event-stream":                   true,
		"application/json, text/event-stream": true,
		"Text/Event-Stream;q=0.9, */*":        true,
		"text/html, */*":                      false,
	} {
		if got := asksForStream(newRequest(t, "POST", "http://payments/", nil, "Accept", accept)); got != want {
			t.Errorf("%q: got %t, want %t", accept, got, want)
		}
	}
}
