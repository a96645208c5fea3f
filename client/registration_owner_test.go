package client

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

func TestLostInstanceIsRegisteredAgain(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		r := mustRegister(t, c, payments("p1"))
		if err := r.Report(t.Context(), registry.Unhealthy, "warming up"); err != nil {
			t.Fatal(err)
		}
		f.remove("payments", "p1")
		time.Sleep(beat * 12 / 10)
		if s := r.Status(); !f.has("p1") || s.Reregistered != 1 || !errors.Is(s.Reason, ErrNotRegistered) ||
			s.State != Registered {
			t.Errorf("got %+v, want Registered again because of ErrNotRegistered", s)
		}
		wantReport := func() {
			t.Helper()
			if i := f.state().Service("payments").Get("p1"); i.Status != registry.Unhealthy {
				t.Errorf("the status is %s after the registration, want unhealthy", i.Status)
			}
		}
		wantReport()
		other := payments("p1")
		other.Port, other.Lease = 1, r.Instance().Lease
		f.write(operation.Register{Instance: other.Normalize()})
		time.Sleep(beat * 12 / 10)
		if s := r.Status(); s.Reregistered != 2 || !errors.Is(s.Reason, ErrOverwritten) || r.Instance().Port != 8080 {
			t.Errorf("got %+v, want port 8080 again because of ErrOverwritten", s)
		}
		wantReport()
	})
}

// Registering lost instances can take longer than their TTL. The others still need their heartbeats.
func TestRegistrationsDoNotDelayHeartbeats(t *testing.T) {
	testutil.SkipSlowWithRace(t)
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		const ttl = 3 * time.Second
		// At 8 requests at a time, registering all instances again takes 6.25 s, however many there are.
		instances := testutil.ShortOr(500, 2500)
		latency := 50 * time.Second / time.Duration(instances)
		for n := range instances {
			mustRegister(t, c, payments(fmt.Sprint("p", n)), InBackground(), WithTTL(ttl))
		}
		time.Sleep(10 * ttl)
		kept := mustRegister(t, c, payments("p0"), WithTTL(ttl))
		f.set(func() {
			f.onRequest = func(*http.Request, string) error {
				time.Sleep(latency)
				return nil
			}
		})
		f.forgetAll("p0")
		for range 100 {
			time.Sleep(100 * time.Millisecond)
			// The interval varies by a tenth.
			if s := kept.Status(); time.Since(s.LastHeartbeat) > ttl/3*5/4 {
				t.Fatalf("no heartbeat for %s, want at most %v", time.Since(s.LastHeartbeat), ttl/3*5/4)
			}
		}
		if f.state().Len() != instances {
			t.Errorf("%d of %d instances are registered", f.state().Len(), instances)
		}
	})
}

func TestManyRegistrationsShareHeartbeatsAndTakeTurns(t *testing.T) {
	testutil.SkipSlowWithRace(t)
	withRegistry(t, 3, func(t *testing.T, f *faultyNetwork, c *Client) {
		running, most := 0, 0
		f.onRequest = func(r *http.Request, _ string) error {
			if r.Method == http.MethodPut {
				f.set(func() { running++; most = max(most, running) })
				time.Sleep(10 * time.Millisecond)
				f.set(func() { running-- })
			}
			return nil
		}
		instances := testutil.ShortOr(300, 1000)
		for i := range instances {
			mustRegister(t, c, payments(fmt.Sprint("p", i)), InBackground())
		}
		time.Sleep(2 * beat)
		began := time.Now()
		time.Sleep(10 * beat)
		if n := f.count("", began); n < 9 || n > 12 {
			t.Errorf("%d calls in ten heartbeat intervals, want 9 to 12", n)
		}
		// No node responds for a while, and all instances are lost meanwhile. A heartbeat that is in
		// flight must end first, or its response would tell the client of the loss.
		f.down(true)
		began = time.Now()
		time.Sleep(beat)
		f.forgetAll()
		time.Sleep(39 * beat)
		if n := f.count("", began); n > 4*60 { // one per interval, and a few more at the start
			t.Errorf("%d tries at three nodes in 40 heartbeat intervals, want at most 240", n)
		}
		f.down(false)
		time.Sleep(2 * beat)
		f.set(func() {
			if f.state().Len() != instances || most > 8 {
				t.Errorf("%d instances were registered, %d at a time; want %d and 8", f.state().Len(), most, instances)
			}
		})
	})
}

// Many clients start at the same moment and lose the registry at the same moment.
func TestClientsSpreadTheirCallsAfterAnOutage(t *testing.T) {
	testutil.SkipSlowWithRace(t)
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, _ *Client) {
		clients := testutil.ShortOr(400, 1000)
		for i := range clients {
			c := f.client(t)
			mustRegister(t, c, payments(fmt.Sprint("p", i)))
		}
		peak := func(since time.Time) (most, all int) {
			slots, aligned := map[int]int{}, map[time.Duration]int{}
			f.mu.Lock()
			defer f.mu.Unlock()
			for _, a := range f.asked {
				switch {
				case a.at.Before(since):
					continue
				case a.at.Equal(a.at.Truncate(api.HeartbeatStep)):
					aligned[a.at.Sub(since)]++
				default:
					slots[int(a.at.Sub(since)/(100*time.Millisecond))]++
				}
				all++
			}
			for _, n := range slots {
				most = max(most, n)
			}
			// Routine heartbeats share ten moments per interval on purpose, and must spread over these.
			for _, n := range aligned {
				if limit := clients / 4; n > limit {
					t.Errorf("%d heartbeats at one moment, want at most %d", n, limit)
				}
			}
			return most, all
		}
		time.Sleep(time.Nanosecond)
		began := time.Now()
		time.Sleep(2 * beat)
		most, _ := peak(began)
		if limit := clients / 10; most > limit {
			t.Errorf("%d calls in 100 ms at the start, want at most %d", most, limit)
		}
		f.down(true)
		time.Sleep(6 * beat)
		f.down(false)
		f.forgetAll()
		began = time.Now()
		time.Sleep(2 * beat)
		most, all := peak(began)
		t.Logf("after an outage: %d calls in two beats, at most %d in a tenth of a second", all, most)
		if f.state().Len() != clients {
			t.Errorf("%d of %d instances are registered after two heartbeat intervals", f.state().Len(), clients)
		}
		if limit := clients * 15 / 100; most > limit {
			t.Errorf("%d calls in 100 ms, want at most %d", most, limit)
		}
	})
}

// withSuccessor runs a test with two processes that have registered p1 one after the other, the second with the port 2.
func withSuccessor(
	t *testing.T, test func(t *testing.T, f *faultyNetwork, first, second *Registration, successor *Client),
) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		first, successor, moved := mustRegister(t, c, payments("p1")), f.client(t), payments("p1")
		moved.Port = 2
		second := mustRegister(t, successor, moved)
		time.Sleep(2 * beat)
		if s := first.Status(); s.State != Superseded {
			t.Fatalf("got %+v, want Superseded", s)
		}
		test(t, f, first, second, successor)
	})
}

// expire lets the lease of p1 expire.
func (c *testCluster) expire() {
	time.Sleep(time.Second) // A heartbeat that a node has not yet passed on would revive the lease.
	i := c.state().Service("payments").Get("p1")
	c.write(operation.ExpireLease{Service: i.Service, ID: i.ID, Index: i.LeaseIndex})
}

func TestFirstProcessReturnsWhenItsSuccessorIsGone(t *testing.T) {
	for _, end := range []string{"crash", "deregister"} {
		withSuccessor(t, func(t *testing.T, f *faultyNetwork, first, second *Registration, successor *Client) {
			if err := first.Report(t.Context(), registry.Unhealthy, "busy"); !errors.Is(err, registry.ErrSuperseded) {
				t.Errorf("got %v, want %v", err, registry.ErrSuperseded)
			}
			if end == "crash" {
				_ = successor.Close()
				f.expire()
				time.Sleep(DefaultTTL + time.Second)
			} else if err := second.Close(t.Context()); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Second)
			i, err := f.state().Instance("payments", "p1")
			if s := first.Status(); err != nil || i.Port != 8080 || i.Expired || i.Reported.Output != "busy" ||
				s.State != Registered {
				t.Errorf("%s: got %+v, %v, %+v, want the first process with its report", end, i, err, s)
			}
		})
	}
}

func TestFirstProcessLeavesARunningSuccessorAlone(t *testing.T) {
	withSuccessor(t, func(t *testing.T, f *faultyNetwork, first, second *Registration, _ *Client) {
		time.Sleep(10 * DefaultTTL)
		if n := f.count("instances", time.Time{}); n != 2 {
			t.Errorf("%d writes, want only the two registrations", n)
		}
		// If the registry loses the instance, the process that notices it first has it from then on.
		for range 20 {
			f.forgetAll()
			time.Sleep(2 * DefaultTTL)
			states := []State{first.Status().State, second.Status().State}
			if !slices.Contains(states, Registered) || !slices.Contains(states, Superseded) {
				t.Fatalf("after the registry has lost the instance: %v, want Registered and Superseded", states)
			}
		}
		if n := first.Status().Reregistered + second.Status().Reregistered; n != 20 {
			t.Errorf("%d registrations after 20 losses", n)
		}
	})
}

func TestRevivedSuccessorIsNotDeregistered(t *testing.T) {
	withSuccessor(t, func(t *testing.T, f *faultyNetwork, _, _ *Registration, successor *Client) {
		_ = successor.Close()
		running := *f.state().Service("payments").Get("p1").Clone()
		f.set(func() {
			f.onRequest = func(r *http.Request, _ string) error {
				if r.Method == http.MethodDelete {
					f.write(operation.Register{Instance: running.Normalize()})
				}
				return nil
			}
		})
		f.expire()
		for end := time.Now().Add(3 * DefaultTTL); f.count("DELETE", time.Time{}) == 0 && time.Now().Before(end); {
			time.Sleep(time.Second)
		}
		time.Sleep(time.Second)
		if i, err := f.state().Instance("payments", "p1"); err != nil || i.Port != 2 ||
			f.count("DELETE", time.Time{}) != 1 {
			t.Errorf("got %+v, %v, want the port 2 after one refused deregistration", i, err)
		}
	})
}

func TestClosedRegistrationDoesNotReturn(t *testing.T) {
	withSuccessor(t, func(t *testing.T, f *faultyNetwork, first, second *Registration, _ *Client) {
		time.AfterFunc(time.Second, func() { _ = first.Close(t.Context()) })
		for range first.Changes(t.Context()) {
		}
		if err := second.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * DefaultTTL)
		if s := first.Status(); f.has("p1") || s.State != Superseded {
			t.Errorf("got %+v, want Superseded and no instance", s)
		}
	})
}

// TestSuccessorKeepsItsInstanceAfterAnOutage: its lease has expired in the meantime.
func TestSuccessorKeepsItsInstanceAfterAnOutage(t *testing.T) {
	withSuccessor(t, func(t *testing.T, f *faultyNetwork, first, second *Registration, _ *Client) {
		for n := range 20 {
			f.expire()
			time.Sleep(beat / 2) // In this time, the first process may see the expiry before its successor does.
			f.down(true)
			time.Sleep(time.Minute + time.Duration(n)*time.Second)
			f.down(false)
			time.Sleep(3 * DefaultTTL)
		}
		if a, b := first.Status(), second.Status(); a.Reregistered != 0 || b.State != Registered ||
			f.count("DELETE", time.Time{}) > 0 {
			t.Errorf("got %+v and %+v, want Superseded and Registered without a deregistration", a, b)
		}
	})
}

// TestFirstProcessLeavesARestoredSuccessorAlone: a restore removes the registration ids.
func TestFirstProcessLeavesARestoredSuccessorAlone(t *testing.T) {
	withSuccessor(t, func(t *testing.T, f *faultyNetwork, first, _ *Registration, _ *Client) {
		restored := *f.state().Service("payments").Get("p1").Clone()
		restored.RegistrationID = ""
		f.forgetAll()
		f.write(operation.Register{Instance: restored.Normalize()})
		time.Sleep(4 * DefaultTTL)
		if err := first.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		if i, err := f.state().Instance("payments", "p1"); err != nil || i.Port != 2 {
			t.Errorf("got %+v, %v, want the port 2", i, err)
		}
	})
}

func TestRefusedReportDoesNotDelayALostRegistration(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		r := mustRegister(t, c, payments("p1"))
		f.refusal.Store(&api.ErrForbidden)
		if err := r.Report(t.Context(), registry.Healthy, ""); !errors.Is(err, ErrForbidden) {
			t.Errorf("got %v, want %v", err, ErrForbidden)
		}
		time.Sleep(time.Second)
		f.refusal.Store(nil)
		f.forgetAll()
		if time.Sleep(2 * beat); !f.has("p1") {
			t.Error("the instance is not registered again")
		}
	})
}

func TestReportWaitsUntilTheRegistryHasIt(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		r := mustRegister(t, c, payments("p1"))
		f.forgetAll()
		f.down(true)
		began := time.Now()
		if err := r.Report(t.Context(), registry.Healthy, ""); err == nil || time.Since(began) != c.config.Timeout {
			t.Errorf("got %v after %s, want an error after the timeout of the client", err, time.Since(began))
		}
		time.AfterFunc(time.Second, func() { f.down(false) })
		err := r.Report(limited(t), registry.Unhealthy, "")
		if i, _ := f.state().Instance("payments", "p1"); err != nil || i.Status != registry.Unhealthy {
			t.Errorf("got %+v, %v, want an unhealthy instance", i, err)
		}
	})
}

func TestStandbyWaitsForTheFirstProcess(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		first := mustRegister(t, c, payments("p1"))
		standby, err := f.client(t).Register(t.Context(), payments("p1"), AsStandby())
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * beat)
		if first.Status().State != Registered || standby.Status().State != Superseded {
			t.Fatalf("the first process is %s, and the standby %s", first.Status().State, standby.Status().State)
		}
		if err := first.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * successorInterval)
		if s := standby.Status(); s.State != Registered {
			t.Errorf("got %+v, want Registered", s)
		}
	})
}
