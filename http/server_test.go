package http

import (
	"context"
	"errors"
	"io"
	"net"
	nethttp "net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/testutil/memnet"
)

func TestNewRejectsInvalidConfig(t *testing.T) {
	if _, err := New(Config{}); err == nil {
		t.Error("a server without a node was created; want an error")
	}
	metrics := prometheus.NewRegistry()
	if _, err := New(Config{Node: newTestNode(t).Node, Metrics: metrics}); err != nil {
		t.Fatal(err)
	}
	if _, err := New(Config{Node: newTestNode(t).Node, Metrics: metrics}); err == nil {
		t.Error("two servers share a registry for metrics; want an error")
	}
}

func TestServeReturnsErrorOfListener(t *testing.T) {
	l := new(memnet.Network).Listen()
	_ = l.Close()
	if err := newFixture(t).server.Serve(l); !errors.Is(err, net.ErrClosed) || !strings.Contains(err.Error(), l.Addr().String()) {
		t.Errorf("Serve returned %v; want net.ErrClosed with the address", err)
	}
}

func TestWaitsMayExceedResponseTimeout(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		time.AfterFunc(9*time.Minute, func() { n.node.advance(7) })
		n.send("GET", "/v1/services?min_index=7&wait=10m", "").wantStatus(200)
		n.send("GET", "/v1/services?min_index=8&wait=10m", "").wantProblem(api.CodeIndexNotReached)
		n.send("GET", "/v1/services?index=7&wait=10m", "").wantStatus(200)
	})
}

func TestShutdownAnswersRequestsInProgress(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		n.node.submit = func(context.Context) error {
			time.Sleep(4 * time.Second)
			return nil
		}
		var requests sync.WaitGroup
		requests.Go(func() {
			n.send("GET", "/v1/services?min_index=9&wait=10m", "").wantProblem(api.CodeNotReady, "stopping")
		})
		requests.Go(func() { n.send("PUT", instance1, minimalInstance).wantStatus(201) })
		synctest.Wait()

		start := time.Now()
		if err := n.server.Shutdown(t.Context()); err != nil {
			t.Errorf("Shutdown: %v; want no error", err)
		}
		if took := time.Since(start); took < 4*time.Second || took > 5*time.Second {
			t.Errorf("Shutdown took %s, and the write 4s; want 4s to 5s", took)
		}
		requests.Wait()
		if err := <-n.served; err != nil {
			t.Errorf("Serve returned %v; want no error", err)
		}
		if _, err := n.client.Get("http://node.example/healthz"); err == nil {
			t.Error("the server still answers; want an error")
		}
	})
}

func TestShutdownAcceptsRequestsForShortTime(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		var shutdown sync.WaitGroup
		shutdown.Go(func() { _ = n.server.Shutdown(t.Context()) })
		time.Sleep(shutdownDelay - time.Millisecond)
		n.send("GET", "/v1/services", "").wantStatus(200)
		shutdown.Wait()
	})
}

func TestShutdownInterruptsRequestsWhenContextEnds(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		writeErr := make(chan error, 1)
		n.node.submit = func(ctx context.Context) error {
			<-ctx.Done()
			writeErr <- ctx.Err()
			return ctx.Err()
		}
		conn := n.dial("DELETE " + instance1 + " HTTP/1.1\r\nHost: n\r\n\r\n")
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := n.server.Shutdown(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Shutdown returned %v; want context.DeadlineExceeded", err)
		}
		if err := <-writeErr; !errors.Is(err, context.Canceled) {
			t.Errorf("the write ended with %v; want context.Canceled", err)
		}
		if _, err := io.ReadAll(conn); err != nil {
			t.Errorf("the connection ended with %v; want no error", err)
		}
	})
}

func TestStoppingServerIsNotReady(t *testing.T) {
	f := newFixture(t)
	// A client can't know whether a request was handled if its connection is closed. So the server announces that first.
	f.get("/healthz").wantHeader("Connection", "")
	if err := f.server.Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{
		"/readyz", "/v1/services?min_index=9&wait=10m", "/v1/services?index=0&wait=10m", "/v1/watch?all=true",
	} {
		f.get(path).wantProblem(api.CodeNotReady, "stopping")
	}
	for _, path := range []string{"/healthz", "/v1/services"} {
		f.get(path).wantStatus(200).wantHeader("Connection", "close")
	}
}

func TestSlowRequestTimesOut(t *testing.T) {
	for name, test := range map[string]struct {
		sent    string
		timeout time.Duration
	}{
		"no request":         {"", headerTimeout},
		"incomplete headers": {"GET /healthz HTTP/1.1\r\nHost: n\r\n", headerTimeout},
		"incomplete body":    {"PUT " + instance1 + " HTTP/1.1\r\nHost: n\r\nContent-Length: 50\r\n\r\n{", requestTimeout},
		"no second request":  {"GET /healthz HTTP/1.1\r\nHost: n\r\n\r\n", idleTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			testNetwork(t, func(t *testing.T, n *network) {
				defer n.wantNoWrite()()
				conn, start := n.dial(test.sent), time.Now()
				if name == "incomplete body" {
					n.readResponse(conn).wantProblem(api.CodeTimeout)
				} else if _, err := io.ReadAll(conn); err != nil {
					t.Error(err)
				}
				// net/http closes the connection a little later if the body is incomplete.
				if took := time.Since(start); took < test.timeout || took > test.timeout+time.Second {
					t.Errorf("the connection was closed after %s, want %s", took, test.timeout)
				}
			})
		})
	}
}

func TestClientThatDoesNotReadTimesOut(t *testing.T) {
	for _, request := range []string{
		"GET /v1/cluster/self HTTP/1.1\r\nHost: n\r\n\r\n",
		"PUT " + instance1 + " HTTP/1.1\r\nHost: n\r\nContent-Length: 50\r\nExpect: 100-continue\r\n\r\n",
		"GET /without-host HTTP/1.1\r\n\r\n",
	} {
		testNetwork(t, func(t *testing.T, n *network) {
			conn := n.dial(request)
			time.Sleep(requestTimeout + responseTimeout + time.Second)
			if response, err := io.ReadAll(conn); err != nil || len(response) > 0 {
				t.Errorf("%q: got %q (%v) after the timeout; want a closed connection without a response", request, response, err)
			}
		})
	}
}

func TestHeadersAreLimited(t *testing.T) {
	testNetwork(t, func(_ *testing.T, n *network) {
		conn := n.dial("GET /healthz HTTP/1.1\r\nHost: n\r\n")
		go func() { _, _ = io.WriteString(conn, "X: "+strings.Repeat("x", 64<<10)+"\r\n\r\n") }()
		n.readResponse(conn).wantStatus(nethttp.StatusRequestHeaderFieldsTooLarge)
	})
}

func TestOptionsOfServerIsAnsweredByHandler(t *testing.T) {
	testNetwork(t, func(_ *testing.T, n *network) {
		r := n.readResponse(n.dial("OPTIONS * HTTP/1.1\r\nHost: n\r\nConnection: close\r\n\r\n"))
		r.wantProblem(api.CodeNotFound)
		r.wantCommonHeaders()
	})
}
