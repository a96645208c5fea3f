package mesh

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/textproto"
	"net/url"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/lb"
)

// TestMisbehavingInstance has a second instance that works.
func TestMisbehavingInstance(t *testing.T) {
	t.Run("does not respond", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			checkMisbehavingInstance(t, newServiceInMemory(t), func(c net.Conn) { _, _ = io.Copy(io.Discard, c) })
		})
	})
	for name, serve := range map[string]func(net.Conn){
		"closes immediately":   func(net.Conn) {},
		"closes after request": func(c net.Conn) { readRequest(c) },
		"resets":               func(c net.Conn) { readRequest(c); _ = c.(*net.TCPConn).SetLinger(0) },
		"invalid response":     func(c net.Conn) { readRequest(c); fmt.Fprint(c, "what?\r\n\r\n") },
		"incomplete headers":   func(c net.Conn) { readRequest(c); fmt.Fprint(c, "HTTP/1.1 200 OK\r\nConte") },
	} {
		t.Run(name, func(t *testing.T) {
			checkMisbehavingInstance(t, newTestService(t), serve)
		})
	}
}

func checkMisbehavingInstance(t *testing.T, s *testService, serve func(net.Conn)) {
	var calls atomic.Int64
	s.serveConns(func(c net.Conn) { calls.Add(1); serve(c) })
	s.serve(new(counter).respond(200))
	tr := s.transport(WithTryTimeout(time.Minute))
	c := &http.Client{Transport: tr}
	for range 4 {
		get(t, c, 200, "200 ")
	}
	for range 4 { // A POST must not be sent again.
		r, err := post(t, c, strings.NewReader("ten"))
		if err == nil {
			checkResponse(t, r, err, 200, "200 ten")
			continue
		}
		if e, ok := errors.AsType[*TryError](err); !ok || e.Tries != 1 || e.Instance != "p1" {
			t.Errorf("got %v, want an error of p1 after one try", err)
		}
	}
	if calls.Load() == 0 {
		t.Error("the misbehaving instance was never called")
	}
	eventually(t, "no call is in flight", func() bool { return inFlight(tr) == 0 })
}

func TestIncompleteResponseBodyIsAFailure(t *testing.T) {
	s := newTestService(t)
	s.serveConns(func(c net.Conn) {
		readRequest(c)
		fmt.Fprint(c, "HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nfour")
	})
	tr := s.transport(WithStrategy("adaptive"))
	r, err := (&http.Client{Transport: tr}).Get("http://payments/")
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	if b, err := io.ReadAll(r.Body); string(b) != "four" || !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("got %q, %v, want the body four and an unexpected EOF", b, err)
	}
	checkNothingInFlight(t, tr)
	tr.endpoints(func(_ string, e *lb.Endpoint) {
		if e.SuccessRate == 1 {
			t.Errorf("the call counts as successful: %+v", e)
		}
	})
}

// closeNotifier counts the connections that are closed.
type closeNotifier struct {
	net.Conn
	closed *atomic.Int64
}

func (c *closeNotifier) Close() error {
	c.closed.Add(1)
	return c.Conn.Close()
}

// TestPostOnClosedIdleConnection: the server closes the connection before each request.
func TestPostOnClosedIdleConnection(t *testing.T) {
	s := newTestService(t)
	server := s.serve(new(counter).respond(200))
	var closed atomic.Int64
	c := s.client(
		WithBase(&http.Transport{DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, address)
			return &closeNotifier{conn, &closed}, err
		}}))
	for range testutil.ShortOr(40, 200) {
		r, err := post(t, c, strings.NewReader("ten"))
		checkResponse(t, r, err, 200, "200 ten")
		before := closed.Load()
		server.CloseClientConnections()
		for closed.Load() == before { // Otherwise the request could be written first, and its outcome would be unknown.
			runtime.Gosched()
		}
	}
}

// TestPostIsDeliveredAtMostOnce makes random sequences of failures.
func TestPostIsDeliveredAtMostOnce(t *testing.T) {
	type call struct {
		id         string
		results    []int // of each delivery: a status or one of the failures below
		deliveries atomic.Int64
	}
	const closes, resets, hangs = 0, 1, 2
	s := newTestService(t)
	var current atomic.Pointer[call]
	for range 3 {
		s.serve(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			call := current.Load()
			if r.Header.Get("Call") != call.id {
				return // A late try of an earlier call.
			}
			switch result := call.results[int(call.deliveries.Add(1)-1)%len(call.results)]; result {
			case closes:
				panic(http.ErrAbortHandler)
			case resets:
				c, _, _ := http.NewResponseController(w).Hijack()
				_ = c.(*net.TCPConn).SetLinger(0)
				_ = c.Close()
			case hangs:
				<-r.Context().Done()
			default:
				w.WriteHeader(result)
			}
		})
	}
	s.refuse()
	c := s.client(WithTryTimeout(30*time.Millisecond), WithRetries(6),
		WithHedging(Hedging{After: time.Millisecond, Max: 3}))
	calls := 0
	rapid.Check(t, func(rt *rapid.T) {
		calls++
		results := rapid.SampledFrom([]int{closes, resets, hangs, 200, 204, 429, 500, 502, 503, 504})
		call := &call{id: strconv.Itoa(calls), results: rapid.SliceOfN(results, 1, 6).Draw(rt, "results")}
		current.Store(call)
		var body io.Reader = strings.NewReader("ten")
		if rapid.Bool().Draw(rt, "stream") {
			body = newStreamBody("ten")
		}
		r, err := post(t, c, body, "Call", call.id)
		if err == nil {
			r.Body.Close()
		}
		if n := call.deliveries.Load(); n > 1 {
			rt.Errorf("%d deliveries, want at most 1", n)
		}
	})
}

// The parts of HTTP/2 (RFC 9113) that are needed to refuse requests.
const (
	frameData, frameHeaders, frameReset, frameSettings, frameGoAway byte = 0, 1, 3, 4, 7
	flagEndStream, flagAck, flagEndHeaders                          byte = 1, 1, 4
)

func http2Frame(kind, flags byte, stream uint32, payload ...byte) []byte {
	f := binary.BigEndian.AppendUint32(nil, uint32(len(payload))<<8|uint32(kind))
	return append(binary.BigEndian.AppendUint32(append(f, flags), stream), payload...)
}

// serveHTTP2Frames adds an instance that responds to each request with the frames from respond. It closes the
// connection if there are none.
func (s *testService) serveHTTP2Frames(respond func(stream uint32) []byte) {
	config := protocols()["HTTP2 with TLS"].tls
	config.NextProtos = []string{"h2"}
	s.serveConns(func(raw net.Conn) {
		c := tls.Server(raw, config)
		defer c.Close()
		if _, err := io.ReadFull(c, make([]byte, len("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"))); err != nil {
			return
		}
		_, _ = c.Write(http2Frame(frameSettings, 0, 0))
		for {
			header := make([]byte, 9)
			if _, err := io.ReadFull(c, header); err != nil {
				return
			}
			if _, err := io.CopyN(io.Discard, c, int64(binary.BigEndian.Uint32(header)>>8)); err != nil {
				return
			}
			kind, flags, stream := header[3], header[4], binary.BigEndian.Uint32(header[5:])
			switch {
			case kind == frameSettings && flags&flagAck == 0:
				_, _ = c.Write(http2Frame(frameSettings, flagAck, 0))
			case (kind == frameHeaders || kind == frameData) && flags&flagEndStream != 0:
				frames := respond(stream)
				if frames == nil {
					return
				}
				_, _ = c.Write(frames)
			}
		}
	})
}

// TestPostRefusedByHTTP2IsRetried: an instance responds to the first request on a connection, and fails the later ones.
// A POST is retried only if HTTP/2 says that it was not handled.
func TestPostRefusedByHTTP2IsRetried(t *testing.T) {
	reset := func(code byte) func(uint32) []byte {
		return func(stream uint32) []byte { return http2Frame(frameReset, 0, stream, 0, 0, 0, code) }
	}
	for name, c := range map[string]struct {
		fail    func(stream uint32) []byte
		refused bool
	}{
		"GOAWAY with earlier stream": {func(stream uint32) []byte {
			return http2Frame(frameGoAway, 0, 0, 0, 0, 0, byte(stream)-2, 0, 0, 0, 0)
		}, true},
		"REFUSED_STREAM":    {reset(7), true},
		"INTERNAL_ERROR":    {reset(2), false},
		"CANCEL":            {reset(8), false},
		"closed connection": {func(uint32) []byte { return nil }, false},
	} {
		for _, body := range []string{"", "ten"} {
			t.Run(name+" body "+body, func(t *testing.T) {
				s := newTestService(t)
				var requests atomic.Int64
				s.serveHTTP2Frames(func(stream uint32) []byte {
					requests.Add(1)
					if stream == 1 {
						return http2Frame(frameHeaders, flagEndHeaders|flagEndStream, 1, 0x88) // status 200
					}
					return c.fail(stream)
				})
				// The calls have neither a deadline nor a timeout. So only the server's response can end a try.
				client := s.client(WithBase(&http.Transport{TLSClientConfig: insecureTLS()}), WithTryTimeout(0))
				ctx, cancel := context.WithCancel(t.Context())
				defer time.AfterFunc(30*time.Second, cancel).Stop()
				post := func() (*http.Response, error) {
					return client.Do(newRequest(t, "POST", "https://payments/charge", strings.NewReader(body)).
						WithContext(ctx))
				}
				r, err := post()
				checkResponse(t, r, err, 200, "")
				s.serveHTTP2(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					_, _ = io.Copy(w, r.Body)
				}), nil)
				for range 20 { // until the first instance is called again
					if requests.Load() > 1 {
						break
					}
					if r, err = post(); err == nil {
						checkResponse(t, r, err, 200, body)
					} else if c.refused {
						t.Error(err)
					}
				}
				if n := requests.Load(); n != 2 {
					t.Fatalf("the first instance got %d requests, want 2", n)
				}
				if !c.refused && err == nil {
					t.Error("a request that may have been handled was sent again")
				}
				if ctx.Err() != nil {
					t.Error("a call waited until the test canceled it, want the server's response to end it")
				}
			})
		}
	}
}

// TestCancel at any point of a call. The breaker would open at the first failure.
func TestCancel(t *testing.T) {
	cause := errors.New("the user has left")
	const dialing, sending, waiting, reading = "while dialing", "while sending", "while waiting", "while reading"
	forEachProtocol(t, func(t *testing.T, p *protocol) {
		for point, handle := range map[string]http.HandlerFunc{
			dialing: nil,
			sending: func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) },
			waiting: func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
			reading: func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.WriteString(w, "ten")
				_ = http.NewResponseController(w).Flush()
				<-r.Context().Done()
			},
		} {
			t.Run(point, func(t *testing.T) {
				s := newTestService(t)
				reached := make(chan struct{}, 1)
				server := s.start(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if r.Method == http.MethodPost {
						reached <- struct{}{}
						handle(w, r)
						// A return would complete the response. With TLS, the client can still receive it while it
						// closes the connection.
						panic(http.ErrAbortHandler)
					}
				}), p)
				defer server.kill()
				base := p.base()
				if point == dialing {
					var dialed atomic.Bool
					base.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
						if dialed.CompareAndSwap(false, true) {
							reached <- struct{}{}
							<-ctx.Done()
						}
						return new(net.Dialer).DialContext(ctx, network, address)
					}
				}
				tr := s.transport(WithBase(base), WithTryTimeout(0), sensitiveBreaker)
				ctx, cancel := context.WithCancelCause(t.Context())
				defer cancel(nil)
				body := io.Reader(http.NoBody)
				if point == sending {
					body, _ = io.Pipe()
				}
				if point != reading {
					go func() { <-reached; cancel(cause) }()
				}
				r, err := tr.RoundTrip(newRequest(t, "POST", p.url(), body).WithContext(ctx))
				if err == nil {
					defer r.Body.Close()
					_, _ = io.ReadFull(r.Body, make([]byte, len("ten")))
					cancel(cause)
					_, err = r.Body.Read(make([]byte, 1))
				}
				// Over HTTP/2, net/http does not return the cause while the body is read.
				if !errors.Is(err, cause) && !(p.major == 2 && point == reading && errors.Is(err, context.Canceled)) {
					t.Errorf("got %v, want the cause of the cancellation", err)
				}
				checkNothingInFlight(t, tr)
				r, err = (&http.Client{Transport: tr}).Get(p.url())
				checkResponse(t, r, err, 200, "")
			})
		}
	})
}

// TestExpectContinue: an instance rejects the request before the body is sent.
// Then the body can be sent to another one.
func TestExpectContinue(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, p *protocol) {
		for status, retried := range map[int]bool{
			http.StatusServiceUnavailable: true, http.StatusRequestEntityTooLarge: false,
		} {
			t.Run(fmt.Sprint(status), func(t *testing.T) {
				s := newTestService(t)
				rejects := s.start(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
					w.WriteHeader(status)
				}), p)
				defer rejects.kill()
				base := p.base()
				base.ExpectContinueTimeout = time.Minute
				tr := s.transport(WithBase(base), noBreaker)
				put := func() (r *http.Response, read bool, err error) {
					body := newStreamBody("ten")
					r, err = tr.RoundTrip(newRequest(t, "PUT", p.url(), body, "Expect", "100-continue"))
					return r, body.read.Load(), err
				}
				r, read, err := put()
				checkResponse(t, r, err, status, "")
				if read {
					t.Error("the body was sent")
				}
				accepts := s.start(new(counter).respond(200), p)
				defer accepts.kill()
				for range 2 { // one call that starts at each instance
					r, _, err := put()
					if err == nil && r.StatusCode == status && !retried {
						r.Body.Close()
						continue
					}
					checkResponse(t, r, err, 200, "200 ten")
				}
				eventually(t, "no call is in flight", func() bool { return inFlight(tr) == 0 })
			})
		}
	})
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// TestTrailers sets the trailer of the request while its body is read.
func TestTrailers(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, p *protocol) {
		s := newTestService(t)
		server := s.start(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Trailer", "Sum")
			_, _ = io.Copy(w, r.Body)
			w.Header().Set("Sum", r.Trailer.Get("Sum")+" again")
		}), p)
		defer server.kill()
		req := newRequest(t, "POST", p.url(), nil)
		req.Trailer = http.Header{"Sum": nil}
		end := readerFunc(func([]byte) (int, error) { req.Trailer.Set("Sum", "10"); return 0, io.EOF })
		req.Body = io.NopCloser(io.MultiReader(strings.NewReader("ten"), end))
		req.ContentLength = -1
		r, err := s.transport(WithBase(p.base())).RoundTrip(req)
		checkResponse(t, r, err, 200, "ten")
		if got := r.Trailer.Get("Sum"); got != "10 again" {
			t.Errorf("the trailer is %q, want %q", got, "10 again")
		}
	})
}

func TestResponseHeaderLimit(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, p *protocol) {
		s := newTestService(t)
		var calls atomic.Int64
		large := s.start(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			calls.Add(1)
			for n := range 64 {
				w.Header().Set(fmt.Sprint("Large-", n), strings.Repeat("a", 1<<10))
			}
		}), p)
		defer large.kill()
		base := p.base()
		base.MaxResponseHeaderBytes = 8 << 10
		tr := s.transport(WithBase(base), noBreaker)
		c := &http.Client{Transport: tr}
		if r, err := c.Do(newRequest(t, "POST", p.url(), strings.NewReader("ten"))); err == nil {
			r.Body.Close()
			t.Error("a response above the limit is not an error")
		}
		if n := calls.Load(); n != 1 {
			t.Errorf("the POST was sent %d times", n)
		}
		small := s.start(new(counter).respond(200), p)
		defer small.kill()
		for range 4 {
			r, err := c.Get(p.url())
			checkResponse(t, r, err, 200, "200 ")
		}
		if calls.Load() == 1 {
			t.Error("the first instance was not called again")
		}
		checkNothingInFlight(t, tr)
	})
}

// TestInformationalResponses also checks that the trace hooks of the caller are called.
func TestInformationalResponses(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, p *protocol) {
		s := newTestService(t)
		server := s.start(Handler(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Link", "</style.css>; rel=preload")
			w.WriteHeader(http.StatusEarlyHints)
			w.WriteHeader(http.StatusProcessing)
			fmt.Fprint(w, "ten")
		})), p)
		defer server.kill()
		for _, method := range []string{"GET", "POST"} {
			var got []int
			ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{
				Got1xxResponse: func(status int, header textproto.MIMEHeader) error {
					got = append(got, status)
					if header.Get("Link") == "" {
						t.Errorf("%d with headers %v, want Link", status, header)
					}
					return nil
				},
			})
			tr := s.transport(WithBase(p.base()))
			r, err := tr.RoundTrip(newRequest(t, method, p.url(), nil).WithContext(ctx))
			checkResponse(t, r, err, 200, "ten")
			if !slices.Equal(got, []int{103, 102}) {
				t.Errorf("%s: informational responses %v, want [103 102]", method, got)
			}
			checkNothingInFlight(t, tr)
		}
	})
}

// TestTLSServerName uses the certificate of httptest, which is for example.com.
func TestTLSServerName(t *testing.T) {
	s := newTestService(t)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "%s %s", r.Proto, r.TLS.ServerName)
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	s.register(server.Listener.Addr().String())
	base := server.Client().Transport.(*http.Transport).Clone()
	base.TLSNextProto, base.ForceAttemptHTTP2, base.DialContext = nil, false, nil
	c := s.client(WithBase(base), WithServices(func(*url.URL) (string, bool) { return "payments", true }))
	r, err := c.Get("https://example.com/")
	checkResponse(t, r, err, 200, "HTTP/2.0 example.com")
}

// A connection that accepts no byte has not carried the request.
func TestResendOfAnUnwrittenRequestIsNoRetry(t *testing.T) {
	s := newTestService(t)
	s.serve(func(http.ResponseWriter, *http.Request) {})
	tr := s.transport(WithBudget(Budget{Share: -1, Floor: 0.1}))
	ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		if info.Reused {
			_ = info.Conn.Close()
		}
	}})
	for range 3 {
		r, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://payments/", nil)
		response, err := tr.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
	}
	if !tr.service("payments").budget.Spend() {
		t.Error("the calls have spent the only retry")
	}
}
