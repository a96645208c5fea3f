package client

import (
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/registry"
)

// stored returns the instance p1 of the service payments, or the zero value.
func (f *faultyNetwork) stored() registry.Instance {
	if i, err := f.state().Instance("payments", "p1"); err == nil {
		return *i
	}
	return registry.Instance{}
}

// forbidDiscovery fails the test if a write puts p1 into discovery before allow is called.
func (f *faultyNetwork) forbidDiscovery() (allow func()) {
	var allowed atomic.Bool // A heartbeat can begin before allow, and end after the next report.
	f.set(func() {
		f.onApplied = func(r *http.Request, _ string) error {
			if i := f.stored(); i.Discoverable() && !allowed.Load() {
				f.t.Errorf("the instance is in discovery after %s %s", r.Method, r.URL)
			}
			return nil
		}
	})
	return func() { allowed.Store(true) }
}

func (f *faultyNetwork) wantStatus(want registry.Status) {
	f.t.Helper()
	if i := f.stored(); i.Status != want {
		f.t.Fatalf("the status is %q (%s), want %q", i.Status, i.Problem(), want)
	}
}

func withTTLChecks(names ...string) registry.Instance {
	i := payments("p1")
	for _, name := range names {
		check := registry.Check{Name: name, Type: registry.CheckTTL, TTL: registry.Duration(10 * time.Second)}
		i.Checks = append(i.Checks, check)
	}
	return i
}

func TestUnhealthyInstanceIsNeverInDiscovery(t *testing.T) {
	for version, writes := range map[int]int{1: 4, 2: 1} {
		withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
			f.log.SetCommandVersion(version)
			allow := f.forbidDiscovery()
			wantUnhealthy := func(after string, since time.Time) {
				t.Helper()
				if i := f.stored(); i.Problem() != `reported unhealthy: "no database"` || len(i.Checks) > 0 {
					t.Fatalf("command version %d, after %s: got %+v", version, after, i)
				}
				if got := f.count("PUT", since); got != writes {
					t.Errorf("command version %d, after %s: %d writes, want %d", version, after, got, writes)
				}
			}
			start := time.Now()
			r := mustRegister(t, c, payments("p1"), AsUnhealthy("no database"))
			wantUnhealthy("the start", start)

			time.Sleep(time.Minute)
			start = time.Now()
			f.forgetAll()
			time.Sleep(time.Minute)
			wantUnhealthy("a loss", start)

			start = time.Now()
			moved := payments("p1")
			moved.Port++
			mustRegister(t, c, moved)
			wantUnhealthy("a change of the port", start)

			allow()
			if err := r.Report(t.Context(), registry.Healthy, ""); err != nil {
				t.Fatal(err)
			}
			f.wantStatus(registry.Healthy)
		})
	}
}

func TestRegistrationWithAReportKeepsTheTimeOfTheStatus(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		mustRegister(t, c, payments("p1"), AsUnhealthy("no database"))
		before := f.stored()
		time.Sleep(time.Minute)
		mustRegister(t, f.client(t), payments("p1"), AsUnhealthy("still no database"))
		if after := f.stored(); after.StatusSince != before.StatusSince || after.Reported == before.Reported {
			t.Errorf("after a takeover, got %+v, want a new report and the time %v", after, before.StatusSince)
		}
	})
}

func TestUnhealthyInstanceIsNotReadyDuringAnOutage(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		f.down(true)
		r := mustRegister(t, c, payments("p1"), InBackground(), AsUnhealthy("no database"))
		if err := r.AwaitReady(limited(t), nil); err == nil {
			t.Fatal("the instance is ready")
		}
		_ = r.Report(t.Context(), registry.Healthy, "") // It can't reach the registry.
		if err := r.AwaitReady(limited(t), nil); err != nil {
			t.Error(err)
		}
	})
}

func TestReportPassesTTLChecksOnlyForTheirTTL(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		r := mustRegister(t, c, withTTLChecks("database", "queue"))
		f.wantStatus(registry.Unknown)
		for range 5 {
			if err := r.Report(t.Context(), registry.Healthy, "ok"); err != nil {
				t.Fatal(err)
			}
			time.Sleep(9 * time.Second)
			f.wantStatus(registry.Healthy)
		}
		time.Sleep(2 * time.Second)
		f.wantStatus(registry.Unhealthy)

		f.forgetAll()
		time.Sleep(beat + time.Second)
		f.wantStatus(registry.Unknown) // The old result is not sent again.
	})
}

func TestReportCheckSetsOneResult(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		r := mustRegister(t, c, withTTLChecks("database", "queue"))
		f.forgetAll() // The first report must register the instance again.
		for _, step := range []struct {
			check        string
			status, want registry.Status
		}{
			{"database", registry.Warning, registry.Unknown},
			{"", registry.Healthy, registry.Unknown},
			{"queue", registry.Healthy, registry.Healthy},
			{"database", registry.Unhealthy, registry.Unhealthy},
		} {
			if err := r.ReportCheck(t.Context(), step.check, step.status, ""); err != nil {
				t.Fatal(err)
			}
			f.wantStatus(step.want)
		}
		if err := r.ReportCheck(t.Context(), "disk", registry.Healthy, ""); !errors.Is(err, registry.ErrCheckNotFound) {
			t.Errorf("got %v, want ErrCheckNotFound", err)
		}
	})
}
