package http

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	nethttp "net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"unicode"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/testutil/memnet"
	"github.com/musterhq/muster/registry"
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
	if err := newFixture(t).server.Serve(l); !errors.Is(err, net.ErrClosed) ||
		!strings.Contains(err.Error(), l.Addr().String()) {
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

func TestShutdownServesRequestsInProgress(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		n.node.submit = func(context.Context) error {
			time.Sleep(4 * time.Second)
			return nil
		}
		var requests sync.WaitGroup
		requests.Go(func() {
			n.send("GET", "/v1/services?min_index=9&wait=10m", "").wantProblem(api.CodeNotReady, "shutting down")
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
			t.Error("the server still responds; want an error")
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
	// A client can't know whether a request was handled if its connection is closed.
	// So the server announces that first.
	f.get("/healthz").wantHeader("Connection", "")
	if err := f.server.Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{
		"/readyz", "/v1/services?min_index=9&wait=10m", "/v1/services?index=0&wait=10m", "/v1/watch?all=true",
	} {
		f.get(path).wantProblem(api.CodeNotReady, "shutting down")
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
		"incomplete body": {
			"PUT " + instance1 + " HTTP/1.1\r\nHost: n\r\nContent-Length: 50\r\n\r\n{", requestTimeout,
		},
		"no second request": {"GET /healthz HTTP/1.1\r\nHost: n\r\n\r\n", idleTimeout},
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
				t.Errorf("%q: got %q (%v) after the timeout; want a closed connection without a response", request,
					response, err)
			}
		})
	}
}

func TestHeadersAreLimited(t *testing.T) {
	testNetwork(t, func(_ *testing.T, n *network) {
		conn := n.dial("GET /healthz HTTP/1.1\r\nHost: n\r\n")
		go func() { _, _ = io.WriteString(conn, "X: "+strings.Repeat("x", 64<<10)+"\r\n\r\n") }()
		n.readResponse(conn).wantStatus(nethttp.StatusRequestHeaderFieldsTooLarge)

		longURL := n.dial("GET /healthz?x=")
		go func() { _, _ = io.WriteString(longURL, strings.Repeat("x", 64<<10)+" HTTP/1.1\r\nHost: n\r\n\r\n") }()
		n.readResponse(longURL).wantStatus(nethttp.StatusRequestHeaderFieldsTooLarge)
	})
}

func TestOptionsOfServerIsServedByHandler(t *testing.T) {
	testNetwork(t, func(_ *testing.T, n *network) {
		r := n.readResponse(n.dial("OPTIONS * HTTP/1.1\r\nHost: n\r\nConnection: close\r\n\r\n"))
		r.wantProblem(api.CodeNotFound)
		r.wantCommonHeaders()
	})
}

// newLoggingFixture returns a fixture and the log of its server.
func newLoggingFixture(t *testing.T, level slog.Level) (*fixture, *bytes.Buffer) {
	t.Helper()
	var log bytes.Buffer
	logger := slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: level}))
	return newFixtureWith(t, Config{Logger: logger}), &log
}

func wantInLog(t *testing.T, log *bytes.Buffer, words ...string) {
	t.Helper()
	for _, word := range words {
		if !strings.Contains(log.String(), word) {
			t.Errorf("%q is missing in the log: %s; want it there", word, log)
		}
	}
}

func TestPanicIsInternalError(t *testing.T) {
	f, log := newLoggingFixture(t, slog.LevelInfo)
	f.node.commitIndex = func() (uint64, error) { panic("secret cause") }
	p := f.get("/v1/services?index=9").wantProblem(api.CodeInternal)
	if p.Outcome != "" || strings.Contains(p.Detail, "secret") {
		t.Errorf("got %+v; want no outcome and no internal detail", p)
	}
	wantInLog(t, log, "secret cause", "server_test.go", "route=services")
	f.get("/healthz").wantStatus(200)
}

func TestHandlePanic(t *testing.T) {
	for name, test := range map[string]struct {
		started bool // the response has begun
		cause   any  // of the panic
		abort   bool // the panic goes on, so that net/http closes the connection
	}{
		"before the response": {false, "test", false},
		"in the response":     {true, "test", true},
		"aborted":             {false, nethttp.ErrAbortHandler, true},
	} {
		t.Run(name, func(t *testing.T) {
			recorder := httptest.NewRecorder()
			w := &response{ResponseWriter: recorder}
			defer func() {
				err, _ := recover().(error)
				if errors.Is(err, nethttp.ErrAbortHandler) != test.abort {
					t.Errorf("the panic went on with %v; want ErrAbortHandler: %t", err, test.abort)
				}
				if !test.abort {
					result{recorder, t}.wantFailedWrite(api.CodeInternal, api.OutcomeUnknown)
				} else if !test.started && recorder.Body.Len() > 0 {
					t.Errorf("wrote %s; want nothing", recorder.Body)
				}
			}()
			defer newFixture(t).server.handler.handlePanic(w, httptest.NewRequest("PUT", instance1, nil))
			if test.started {
				_, _ = w.Write([]byte(`{"instances": [`))
			}
			panic(test.cause)
		})
	}
}

func TestInternalErrorIsOnlyInLog(t *testing.T) {
	f, log := newLoggingFixture(t, slog.LevelInfo)
	f.node.submitErr = errors.New("open /var/lib/muster/raft.db: input/output error")
	if p := f.call("PUT", instance1, minimalInstance).
		wantProblem(api.CodeInternal); strings.Contains(p.Detail, "raft.db") {
		t.Errorf("the client sees %s; want no internal detail", p.Detail)
	}
	wantInLog(t, log, "raft.db")
}

func TestRequestsAreLoggedAtLevelDebug(t *testing.T) {
	f, log := newLoggingFixture(t, slog.LevelInfo)
	f.get("/v1/services/missing").wantStatus(404)
	if log.Len() > 0 {
		t.Errorf("logged at level info: %s; want nothing", log)
	}
	f, log = newLoggingFixture(t, slog.LevelDebug)
	f.get("/v1/services/a%0ab").wantStatus(400)
	wantInLog(t, log, "route=discover", "method=GET", "path=/v1/services/a%0ab", "status=400")
}

func TestUnknownLeaderHasNoHeader(t *testing.T) {
	f := newFixture(t)
	f.node.leader = ""
	if leader, ok := f.get("/healthz").wantStatus(200).Header()[api.HeaderLeader]; ok {
		t.Errorf("got the leader %q; want no such header", leader)
	}
}

func TestRequestForAnotherClusterIsRefused(t *testing.T) {
	forEachRoute(t, func(t *testing.T, _, method, path string) {
		f := newFixture(t)
		f.register("payments", "payments-1")
		defer f.wantNoWrite()()
		r := f.call(method, path, "{}", "Muster-Cluster: 01OTHER")
		r.wantFailedWrite(api.CodeConflict, outcomeOf(method), "01OTHER", "01CLUSTER")
		f.node.clusterID = ""
		f.call(method, path, "{}", "Muster-Cluster: 01OTHER").wantProblem(api.CodeNotReady)
	})
	newFixture(t).get("/v1/services", "Muster-Cluster: 01CLUSTER").wantStatus(200)
}

func TestPagesOfOtherSitesCannotWrite(t *testing.T) {
	f := newFixture(t)
	f.call("PUT", instance1, minimalInstance, "Origin: http://node.example").wantStatus(201)
	defer f.wantNoWrite()()
	for _, header := range []string{
		"Origin: https://evil.example", "Sec-Fetch-Site: cross-site", "Sec-Fetch-Site: same-site",
	} {
		f.call("POST", "/v1/batch", batchBody(register2), header, "Content-Type: application/x-www-form-urlencoded").
			wantFailedWrite(api.CodeForbidden, api.NotApplied)
		f.call("DELETE", instance1, "", header).wantProblem(api.CodeForbidden)
		f.get("/v1/services", header).wantStatus(200)
	}
}

func TestDashboardWritesThroughAProxyThatReplacesHost(t *testing.T) {
	f := newFixture(t)
	const origin, dashboard = "Origin: http://tools.example", headerDashboard + ": true"
	f.call("PUT", instance1, minimalInstance, origin, dashboard).wantStatus(201)
	defer f.wantNoWrite()()
	f.call("DELETE", instance1, "", origin).wantProblem(api.CodeForbidden, "proxy", "Host")
	f.call("DELETE", instance1, "", origin, dashboard, "Sec-Fetch-Site: cross-site").wantProblem(api.CodeForbidden)

	// Pages of other sites could send the header if a preflight succeeded.
	preflight := f.call("OPTIONS", instance1, "", origin, "Access-Control-Request-Method: DELETE")
	preflight.wantStatus(405).wantHeader("Access-Control-Allow-Origin", "")
}

func TestErrorsHaveNoControlCharacters(t *testing.T) {
	f := newFixture(t)
	for _, text := range []string{
		f.get("/v1/agent/service/a%1b%0a").Body.String(),
		f.call("PUT", instance1, `{"a\u001b\n": 1}`).problem().Detail,
		api.ParseProblem(502, []byte("\x1b")).Error(),
		registry.NoHealthyInstances("web", 1,
			&registry.Instance{Reported: registry.Report{Status: registry.Unhealthy, Output: "\x1b\n"}}).Error(),
		registry.NoHealthyInstances("web", 1, &registry.Instance{FailingHostCheck: "\x1b\n"}).Error(),
	} {
		if !strings.Contains(text, "1b") || strings.ContainsFunc(text, unicode.IsControl) {
			t.Errorf("got %q, want escapes in place of the control characters", text)
		}
	}
}
