package health_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/musterhq/muster/health"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// startChecker runs a checker with an interval of 100 ms until the test ends.
func startChecker(t *testing.T, reg *registry.Registry) *health.Checker {
	t.Helper()
	checker := health.New(reg, 100*time.Millisecond, 100*time.Millisecond)
	ctx, stop := context.WithCancel(t.Context())
	result := make(chan error)
	go func() { result <- checker.Start(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-result; err != nil {
			t.Error(err)
		}
	})
	return checker
}

// register registers an instance at the address of a server.
func register(t *testing.T, reg *registry.Registry, server *httptest.Server, checks ...registry.Check) {
	t.Helper()
	at := netip.MustParseAddrPort(server.Listener.Addr().String())
	i := registry.Instance{
		Service: "web", ID: "web-1", Address: at.Addr().String(), Port: int(at.Port()), Checks: checks,
	}
	if _, err := reg.Register(i); err != nil {
		t.Fatal(err)
	}
}

// waitFor waits until the instance of web meets a condition. A watch would miss a change of the output alone, which
// follows a timeout on a busy machine.
func waitFor(t *testing.T, reg *registry.Registry, condition func(registry.Instance) bool) {
	t.Helper()
	testutil.Eventually(t, 30*time.Second, func() error {
		i, err := reg.Instance("web", "web-1")
		if err == nil && !condition(i) {
			return fmt.Errorf("the instance does not meet the condition: %+v", i)
		}
		return err
	})
}

func TestInstanceWithoutChecks(t *testing.T) {
	reg := registry.New()
	var code atomic.Int32
	code.Store(http.StatusOK)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/health" {
			t.Errorf("request for %s; want /health", r.URL)
		}
		w.WriteHeader(int(code.Load()))
	}))
	defer server.Close()
	checker := startChecker(t, reg)
	register(t, reg, server)
	expect := func(status registry.Status, output string) {
		t.Helper()
		waitFor(t, reg, func(i registry.Instance) bool {
			return i.Reported == registry.Report{Status: status, Output: output}
		})
	}
	expect(registry.Healthy, "200 OK")
	code.Store(http.StatusAccepted)
	expect(registry.Healthy, "202 Accepted")
	code.Store(http.StatusOK)
	expect(registry.Healthy, "200 OK")
	code.Store(http.StatusInternalServerError)
	expect(registry.Unhealthy, "500 Internal Server Error")
	code.Store(http.StatusTooManyRequests)
	expect(registry.Healthy, "429 Too Many Requests")
	server.Close()
	expect(registry.Unhealthy, "connection refused")

	if err := checker.Start(t.Context()); err == nil {
		t.Error("the checker starts twice")
	}
}

func TestInstanceWithChecks(t *testing.T) {
	reg := registry.New()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/ready" {
			t.Errorf("request for %s; want /ready", r.URL)
		}
		w.WriteHeader(http.StatusTooManyRequests)
	}))
	defer server.Close()
	startChecker(t, reg)
	register(t, reg, server, registry.Check{Type: registry.CheckHTTP, Path: "/ready"},
		registry.Check{Type: registry.CheckTCP}, registry.Check{Type: registry.CheckTCP, Name: "other", Port: 1})
	waitFor(t, reg, func(i registry.Instance) bool {
		return i.Checks[0].Status == registry.Warning && i.Checks[0].Output == "429 Too Many Requests" &&
			i.Checks[1].Status == registry.Healthy && i.Checks[1].Output == "connected" &&
			i.Checks[2].Status == registry.Unhealthy && i.Checks[2].Output == "connection refused" &&
			i.Status == registry.Unhealthy && i.Reported == registry.Report{}
	})
}

func TestManualReportHolds(t *testing.T) {
	reg := registry.New()
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) }))
	defer server.Close()
	register(t, reg, server)
	manual := registry.Report{Status: registry.Unhealthy, Output: "no database"}
	if err := reg.ReportHealth("web", "web-1", "", manual); err != nil {
		t.Fatal(err)
	}
	startChecker(t, reg)
	// A run begins after the last one was reported.
	waitFor(t, reg, func(registry.Instance) bool { return requests.Load() > 2 })
	if i, err := reg.Instance("web", "web-1"); err != nil || i.Reported != manual {
		t.Errorf("after two checks: %+v, %v; want %+v", i.Reported, err, manual)
	}

	if err := reg.ReportHealth("web", "web-1", "", registry.Report{Status: registry.Healthy}); err != nil {
		t.Fatal(err)
	}
	server.Close()
	waitFor(t, reg, func(i registry.Instance) bool { return i.Reported.Output == "connection refused" })
}

func TestForbiddenChecksAreUnknown(t *testing.T) {
	for name, checks := range map[string][]registry.Check{
		"":    nil,
		"tcp": {{Name: "tcp", Type: registry.CheckTCP}},
	} {
		synctest.Test(t, func(t *testing.T) {
			reg := registry.New()
			i := registry.Instance{Service: "web", ID: "web-1", Address: "169.254.0.1", Port: 80, Checks: checks}
			if _, err := reg.Register(i); err != nil {
				t.Fatal(err)
			}
			if err := reg.ReportHealth("web", "web-1", name, registry.Report{Status: registry.Healthy}); err != nil {
				t.Fatal(err)
			}
			startChecker(t, reg)
			waitFor(t, reg, func(i registry.Instance) bool {
				output := i.Reported.Output
				if name != "" {
					output = i.Checks[0].Output
				}
				return i.Status == registry.Unknown && strings.Contains(output, "forbidden")
			})
		})
	}
}
