package http

import (
	"bytes"
	"errors"
	"log/slog"
	nethttp "net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/api"
)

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
	wantInLog(t, log, "secret cause", "handler_test.go", "route=services")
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
	if p := f.call("PUT", instance1, minimalInstance).wantProblem(api.CodeInternal); strings.Contains(p.Detail, "raft.db") {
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
	for _, header := range []string{"Origin: https://evil.example", "Sec-Fetch-Site: cross-site", "Sec-Fetch-Site: same-site"} {
		f.call("POST", "/v1/batch", batchBody(register2), header, "Content-Type: application/x-www-form-urlencoded").
			wantFailedWrite(api.CodeForbidden, api.NotApplied)
		f.call("DELETE", instance1, "", header).wantProblem(api.CodeForbidden)
		f.get("/v1/services", header).wantStatus(200)
	}
}
