package mesh

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/client/mesh/proxied"
	"github.com/musterhq/muster/internal/testutil/sourcetest"
	"github.com/musterhq/muster/internal/testutil/traffictest"
	"github.com/musterhq/muster/lb"
)

const grpcStatusHeader = "Grpc-Status"

func (s *testService) reportingTransport(opts ...Option) (*Transport, lb.Source) {
	source := sourcetest.Counting(s.registry)
	transport := NewTransport(source, opts...)
	s.t.Cleanup(func() { _ = transport.Close() })
	return transport, source
}

func callAndRead(transport *Transport, req *http.Request) {
	if r, err := transport.RoundTrip(req); err == nil {
		_, _ = io.Copy(io.Discard, r.Body)
		r.Body.Close()
	}
}

func TestReportedResults(t *testing.T) {
	respond := new(counter).respond
	hang := func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
	abort := func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }
	trailer := func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(http.TrailerPrefix+grpcStatusHeader, "13")
	}
	afterHeaders := func(next http.HandlerFunc, length ...string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			w.Header()["Content-Length"] = length
			_ = http.NewResponseController(w).Flush()
			time.Sleep(2 * lb.MinResponseWait)
			next(w, r)
		}
	}
	for name, test := range map[string]struct {
		handler     http.HandlerFunc
		cancelAfter time.Duration
		proxy       bool
		grpcTimeout string
		want        string
	}{
		"200":            {handler: respond(200), want: "0 of 1 failed, 1 success"},
		"304":            {handler: respond(304), want: "0 of 1 failed, 1 success"},
		"404":            {handler: respond(404), want: "0 of 1 failed, 1 4xx"},
		"429":            {handler: respond(429), want: "1 of 1 failed, 1 429, p1: status 429"},
		"500":            {handler: respond(500), want: "1 of 1 failed, 1 5xx, p1: status 500"},
		"gRPC NOT_FOUND": {handler: respond(200, grpcStatusHeader, "5"), want: "0 of 1 failed, 1 4xx"},
		"gRPC in the headers": {
			handler: respond(200, grpcStatusHeader, "14"), want: "1 of 1 failed, 1 5xx, p1: gRPC status UNAVAILABLE",
		},
		"gRPC in the trailers": {
			handler: afterHeaders(trailer), want: "1 of 1 failed, 1 5xx, p1: gRPC status INTERNAL",
		},
		"no response": {handler: abort, want: "1 of 1 failed, 1 broken, p1: connection broken"},
		"body breaks off": {
			handler: afterHeaders(abort), want: "1 of 1 failed, 1 broken, p1: incomplete response",
		},
		"body stalls": {
			handler: afterHeaders(hang, "10"), want: "1 of 1 failed, 1 timeout, p1: timeout while reading the response",
		},
		"chunked body stalls": {
			handler: afterHeaders(hang), want: "1 of 1 failed, 1 timeout, p1: timeout while reading the response",
		},
		"stream breaks off": {
			handler: afterHeaders(abort), proxy: true, want: "1 of 1 failed, 1 broken, p1: incomplete response",
		},
		"stream fails late": {
			handler: afterHeaders(trailer), proxy: true, want: "1 of 1 failed, 1 5xx, p1: gRPC status INTERNAL",
		},
		"caller ends a stream": {
			handler: afterHeaders(hang), proxy: true, cancelAfter: time.Minute, want: "0 of 1 failed, 1 success",
		},
		"caller stops a download": {
			handler: afterHeaders(hang, "10"), proxy: true, cancelAfter: time.Minute, want: "0 of 1 failed, 1 success",
		},
		"gRPC is canceled": {handler: hang, cancelAfter: time.Second, proxy: true, grpcTimeout: "1M"},
		"gRPC deadline": {
			handler: hang, cancelAfter: 195 * time.Millisecond, proxy: true, grpcTimeout: "200m",
			want: "1 of 1 failed, 1 timeout, p1: the caller stopped waiting",
		},
		"deadline":              {handler: hang, want: "1 of 1 failed, 1 timeout, p1: timeout"},
		"dial hangs":            {want: "1 of 1 failed, 1 timeout, p1: timeout while connecting"},
		"canceled":              {handler: hang, cancelAfter: 2 * time.Second},
		"proxy's caller leaves": {handler: hang, cancelAfter: time.Millisecond, proxy: true},
		"proxy's caller gives up": {
			handler: hang, cancelAfter: 2 * time.Second, proxy: true,
			want: "1 of 1 failed, 1 timeout, p1: the caller stopped waiting",
		},
	} {
		inVirtualTime(t, name, func(t *testing.T, s *testService, p *protocol) {
			transport, source := s.reportingTransport(WithBase(s.serveInMemory(p, test.handler)))
			ctx, cancel := context.WithCancel(NoRetry(t.Context()))
			defer cancel()
			if test.cancelAfter > 0 {
				time.AfterFunc(test.cancelAfter, cancel)
			}
			if test.proxy {
				ctx = proxied.NewContext(ctx, new(proxied.Call))
			} else {
				ctx, cancel = context.WithTimeoutCause(ctx, 4*time.Second, errors.New("too late"))
				defer cancel()
			}
			var header []string
			if test.grpcTimeout != "" {
				header = []string{"Content-Type", "application/grpc", "Grpc-Timeout", test.grpcTimeout}
			}
			callAndRead(transport, newRequest(t, "POST", p.url(), nil, header...).WithContext(ctx))
			traffictest.Want(t, source, test.want)
		})
	}
}

func TestCallerThatLeavesALongPollIsNoFailure(t *testing.T) {
	handler := func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/poll" {
			<-r.Context().Done()
		}
	}
	inVirtualTime(t, "", func(t *testing.T, s *testService, p *protocol) {
		transport, source := s.reportingTransport(WithBase(s.serveInMemory(p, handler)))
		ctx, leave := context.WithCancel(proxied.NewContext(t.Context(), new(proxied.Call)))
		time.AfterFunc(time.Second, func() { callAndRead(transport, newRequest(t, "GET", "http://payments/", nil)) })
		time.AfterFunc(2*time.Second, leave)
		callAndRead(transport, newRequest(t, "GET", "http://payments/poll", nil).WithContext(ctx))
		traffictest.Want(t, source, "0 of 1 failed, 1 success")
	})
}

func TestReportsShowWhatRetriesHide(t *testing.T) {
	s := newTestService(t)
	var tries atomic.Int64
	s.serve(func(w http.ResponseWriter, _ *http.Request) {
		if tries.Add(1) == 1 {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		_, _ = io.WriteString(w, "unread")
	})
	transport, source := s.reportingTransport()
	r, err := transport.RoundTrip(newRequest(t, "GET", "http://payments/", nil))
	if err != nil {
		t.Fatal(err)
	}
	r.Body.Close()
	traffictest.Want(t, source, "0 of 1 failed, 1 retries, 1 5xx, 1 success, p1: status 503")

	callAndRead(transport, newRequest(t, "GET", "http://payments/", nil, "Invalid Header", "x"))
	traffictest.Want(t, source, "")
}

func TestReportsOfConnections(t *testing.T) {
	s := newTestService(t)
	check := func(want string) {
		t.Helper()
		transport, source := s.reportingTransport()
		dialer, _ := NewDialer(source)
		defer dialer.Close()
		callAndRead(transport, newRequest(t, "GET", "http://payments/", nil).WithContext(NoRetry(t.Context())))
		traffictest.Want(t, source, want)
		if conn, err := dialer.DialService(t.Context(), "payments"); err == nil {
			_ = conn.Close()
		}
		traffictest.Want(t, source, want)
	}
	check("1 of 1 failed, 1 no_instance")
	s.register("127.0.0.1:1")
	check("1 of 1 failed, 1 refused, p1: connection refused")
	s.deregister("p1")
	s.serve(new(counter).respond(200))
	check("0 of 1 failed, 1 success")
}

func TestConnectionIsReportedByWhatEndsItsDoubt(t *testing.T) {
	const success = "0 of 1 failed, 1 success"
	const failure = "1 of 1 failed, 1 broken, p1: connection closed without a response"
	read := func(c net.Conn) { _, _ = c.Read(make([]byte, 1)) }
	copyAll := func(c net.Conn) { _, _ = io.Copy(io.Discard, c) }
	greet := func(c net.Conn) { _, _ = io.WriteString(c, "hello") }
	reset := func(c net.Conn) { read(c); _ = c.(*net.TCPConn).SetLinger(0) }
	awaitEnd := func(c net.Conn) {
		if runtime.GOOS != "linux" {
			read(c)
		}
		for runtime.GOOS == "linux" && !hasEnded(c) {
			time.Sleep(time.Millisecond)
		}
		_ = c.Close()
	}
	for name, test := range map[string]struct {
		instance, caller func(net.Conn) // The instance closes afterwards.
		want             string
	}{
		"a byte":                 {greet, read, success},
		"a byte that is copied":  {greet, copyAll, success},
		"the caller closes":      {copyAll, func(c net.Conn) { _ = c.Close() }, success},
		"the caller half-closes": {copyAll, func(c net.Conn) { _ = c.(*serviceConn).CloseWrite(); read(c) }, success},
		"a reset":                {reset, read, failure},
		"a close":                {read, copyAll, failure},
		"a close without a read": {read, awaitEnd, failure},
		"only a deadline":        {copyAll, func(c net.Conn) { _ = c.SetReadDeadline(time.Now()); read(c) }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestService(t)
			s.serveConns(func(c net.Conn) { test.instance(c); _ = c.Close() })
			_, source := s.reportingTransport()
			dialer, _ := NewDialer(source)
			defer dialer.Close()
			conn, err := dialer.DialService(t.Context(), "payments")
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			_, _ = io.WriteString(conn, "?")
			test.caller(conn)
			traffictest.Want(t, source, test.want)
		})
	}
}
