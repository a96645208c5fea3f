package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

func TestLeaseWithoutTTLHasDefault(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, _ *faultyNetwork, c *Client) {
		i := payments("p1")
		i.Lease = &registry.Lease{DeregisterAfter: registry.Duration(time.Hour)}
		stored := mustRegister(t, c, i).Instance()
		if want := (registry.Lease{
			TTL: registry.Duration(DefaultTTL), DeregisterAfter: i.Lease.DeregisterAfter,
		}); *stored.Lease != want {
			t.Errorf("got %+v, want %+v", *stored.Lease, want)
		}
	})
}

func TestInstanceOfADeadMachineIsNotKeptForEver(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, _ *faultyNetwork, c *Client) {
		lease := mustRegister(t, c, payments("p1")).Instance().Lease
		if time.Duration(lease.DeregisterAfter) != 72*time.Hour {
			t.Errorf("the registry has the lease %+v, want a deregistration after 72 h", lease)
		}
	})
}

func TestRegisterInBackgroundWithoutRegistry(t *testing.T) {
	withRegistry(t, 3, func(t *testing.T, f *faultyNetwork, c *Client) {
		f.down(true)
		r := mustRegister(t, c, payments("p1"), InBackground())
		time.Sleep(10 * time.Minute)
		if s := r.Status(); s.State != Retrying || s.Err == nil {
			t.Errorf("got %+v, want Retrying with an error", s)
		}
		f.down(false)
		time.Sleep(2 * beat)
		if r.Status().State != Registered || !f.has("p1") {
			t.Errorf("got %+v, want Registered", r.Status())
		}
	})
}

func TestRegisterAgainReplacesTheDocument(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		r := mustRegister(t, c, payments("p1"))
		heavier := payments("p1")
		heavier.Weight = 200
		if again := mustRegister(t, c, heavier, WithTTL(3*time.Second)); again != r {
			t.Error("Register returned another Registration")
		}
		began := time.Now()
		time.Sleep(30 * time.Second)
		if n := f.count("heartbeats", began); n < 26 || n > 36 {
			t.Errorf("%d heartbeats, want 26 to 36", n)
		}
		if i := r.Instance(); i.Weight != 200 || r.Status().Reregistered != 0 {
			t.Errorf("got %+v, want weight 200 without another registration", i)
		}
		heavier.Zone = "forbidden"
		if _, err := c.Register(t.Context(), heavier); err == nil {
			t.Error("the document was accepted")
		}
		time.Sleep(time.Minute)
		if s := r.Status(); s.State != Registered || r.Instance().Zone != "" {
			t.Errorf("got %+v, want Registered with the previous document", s)
		}
	})
}

func TestChanges(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		r := mustRegister(t, c, payments("p1"))
		var seen []State
		done := make(chan struct{})
		go func() {
			defer close(done)
			for s := range r.Changes(context.Background()) {
				if len(seen) == 0 || seen[len(seen)-1] != s.State {
					seen = append(seen, s.State)
				}
			}
		}()
		synctest.Wait()
		f.down(true)
		time.Sleep(2 * beat)
		f.down(false)
		time.Sleep(2 * beat)
		if err := r.Close(t.Context()); err != nil {
			t.Error(err)
		}
		<-done
		if fmt.Sprint(seen) != "[registered retrying registered deregistered]" {
			t.Errorf("got %v, want %q", seen, "[registered retrying registered deregistered]")
		}
	})
}

func TestWritesStayInTheirCluster(t *testing.T) {
	for name, registeredBefore := range map[string]bool{"first call": false, "later call": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				one, two := newCluster(t, "C1"), newCluster(t, "C2")
				client := newClient(t, func(c *Config) { c.InOrder = true }, startNode(t, one), startNode(t, two))
				if registeredBefore {
					mustRegister(t, client, payments("p0"))
				}
				one.log.SetLeader(nil)
				time.AfterFunc(2*time.Minute, func() { one.log.SetLeader(one.leader) })
				r := mustRegister(t, client, payments("p1"))
				time.Sleep(time.Minute)
				if !one.has("p1") || two.has("p1") ||
					(registeredBefore && (!one.has("p0") || two.has("p0"))) {
					t.Errorf("registered in cluster one: %v, in cluster two: %v; want all in one", one.state().Len(),
						two.state().Len())
				}
				if err := r.Close(t.Context()); err != nil || one.has("p1") {
					t.Errorf("still registered after Close: %v", err)
				}
			})
		})
	}
}

func TestNoRefusalStopsRegistering(t *testing.T) {
	for refusal, want := range map[error]struct{ during, after State }{
		fault.ErrNodeTooOld:    {Retrying, Registered},
		fault.ErrConflict:      {Refused, Registered},
		registry.ErrSuperseded: {Superseded, Registered},
	} {
		withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
			f.refusal.Store(&refusal)
			r := mustRegister(t, c, payments("p1"), InBackground())
			time.Sleep(time.Minute)
			if s := r.Status(); s.State != want.during || !errors.Is(s.Err, refusal) {
				t.Errorf("the status is %+v, want %s with %q", s, want.during, refusal)
			}
			f.refusal.Store(nil)
			time.Sleep(time.Minute)
			if got := r.Status().State; got != want.after || f.has("p1") != (got == Registered) {
				t.Errorf("after %q: the state is %s (in the registry: %t), want %s", refusal, got,
					f.has("p1"), want.after)
			}
		})
	}
}

// Without random delays, clients that lose the registry together would return together.
func TestDelaysAreRandom(t *testing.T) {
	least, most := time.Hour, time.Duration(0)
	for range 1000 {
		d := jitter(time.Second)
		least, most = min(least, d), max(most, d)
	}
	if least < 900*time.Millisecond || most > 1100*time.Millisecond || most-least < 180*time.Millisecond {
		t.Errorf("1,000 delays are between %s and %s, want them spread from 0.9 to 1.1 s", least, most)
	}
}

func TestRefusedRegistrationIsRetriedSlowly(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		bad := payments("p1")
		bad.Zone = "forbidden"
		if _, err := c.Register(t.Context(), bad); err == nil || errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("in the foreground: %v, want a refusal", err)
		}
		began := time.Now()
		r := mustRegister(t, c, bad, InBackground())
		good := mustRegister(t, c, payments("p2"), InBackground())
		time.Sleep(10 * time.Minute)
		if s := r.Status(); s.State != Refused || s.Err == nil {
			t.Errorf("got %+v, want Refused with an error", s)
		}
		if s := good.Status(); s.State != Registered {
			t.Errorf("the other registration: %+v", s)
		}
		if n := f.count("instances", began); n > 24 {
			t.Errorf("%d tries in ten minutes, want at most 24", n)
		}
		if _, err := c.Register(t.Context(), payments("p1")); err != nil || r.Status().State != Registered {
			t.Errorf("valid document: %v, %+v, want Registered", err, r.Status())
		}
	})
}

func TestWritesReportNoLeaderAndUnknownOutcome(t *testing.T) {
	writes := map[string]func(context.Context, *Client, *Registration) error{
		"Register": func(ctx context.Context, c *Client, _ *Registration) error {
			_, err := c.Register(ctx, payments("p2"))
			return err
		},
		"Report": func(ctx context.Context, _ *Client, r *Registration) error {
			return r.Report(ctx, registry.Unhealthy, "")
		},
		"Close": func(ctx context.Context, _ *Client, r *Registration) error { return r.Close(ctx) },
		"Drain": func(ctx context.Context, _ *Client, r *Registration) error { return r.Drain(ctx) },
	}
	for name, test := range map[string]struct {
		cause             func(*faultyNetwork)
		noLeader, unknown bool
	}{
		"no node":   {func(f *faultyNetwork) { f.away = true }, false, false},
		"no leader": {func(f *faultyNetwork) { f.log.SetLeader(nil) }, true, false},
		"the leader fails during the write": {
			func(f *faultyNetwork) { f.refusal.Store(new(fault.Unknown(fault.ErrNoLeader))) }, true, true,
		},
		"the node fails before it responds": {func(f *faultyNetwork) {
			f.onApplied = func(*http.Request, string) error { f.down(true); return io.EOF }
		}, false, true},
	} {
		for method, write := range writes {
			withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
				r := mustRegister(t, c, payments("p1"))
				f.set(func() { test.cause(f) })
				err := write(limited(t), c, r)
				if err == nil || errors.Is(err, ErrNoLeader) != test.noLeader ||
					errors.Is(err, ErrOutcomeUnknown) != test.unknown {
					t.Errorf("%s, %s: got %v, want ErrNoLeader: %t, ErrOutcomeUnknown: %t", name, method, err,
						test.noLeader, test.unknown)
				}
			})
		}
	}
}

// A node waits for an election before it responds, so the deadline usually interrupts the last call.
func TestDeadlineDoesNotHideNoLeader(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		f.log.SetLeader(nil)
		f.set(func() {
			f.onRequest = func(r *http.Request, _ string) error {
				concurrent.Sleep(r.Context(), 7*time.Second)
				return nil
			}
		})
		if _, err := c.Register(limited(t), payments("p1")); !errors.Is(err, ErrNoLeader) ||
			!errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Register returns %v, want ErrNoLeader and the deadline", err)
		}
	})
}
