package client

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/operation"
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
		if s := r.Status(); !f.has("p1") || s.Reregistered != 1 || !errors.Is(s.Reason, ErrForgotten) ||
			s.State != Registered {
			t.Errorf("got %+v, want Registered again because of ErrForgotten", s)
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
		if s := r.Status(); s.Reregistered != 2 || !errors.Is(s.Reason, ErrReplaced) || r.Instance().Port != 8080 {
			t.Errorf("got %+v, want port 8080 again because of ErrReplaced", s)
		}
		wantReport()
	})
}

// Registering lost instances can take longer than their TTL. The others still need their heartbeats.
func TestRegistrationsDoNotDelayHeartbeats(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		const ttl = 3 * time.Second
		for n := range 2500 {
			mustRegister(t, c, payments(fmt.Sprint("p", n)), InBackground(), WithTTL(ttl))
		}
		time.Sleep(10 * ttl)
		kept := c.registrations.byName[api.InstanceName{Service: "payments", ID: "p0"}]
		f.forgetAll("p0")
		for range 100 {
			time.Sleep(100 * time.Millisecond)
			// The interval varies by a tenth, and registrations can take another half.
			if s := kept.Status(); time.Since(s.LastHeartbeat) > ttl/3*7/4 {
				t.Fatalf("no heartbeat for %s, want at most %v", time.Since(s.LastHeartbeat), ttl/3*7/4)
			}
		}
		if f.state().Len() != 2500 {
			t.Errorf("%d of 2,500 instances are registered", f.state().Len())
		}
	})
}

func TestRegistrationsShareCalls(t *testing.T) {
	withRegistry(t, 3, func(t *testing.T, f *faultyNetwork, c *Client) {
		began := time.Now()
		for i := range 1000 {
			mustRegister(t, c, payments(fmt.Sprint("p", i)), InBackground())
		}
		time.Sleep(beat)
		if n := f.count("batch", began); n < 10 || n > 11 {
			t.Errorf("%d batches, want 10 to 11", n)
		}
		time.Sleep(beat)
		began = time.Now()
		time.Sleep(10 * beat)
		if n := f.count("", began); n < 9 || n > 12 {
			t.Errorf("%d calls in ten heartbeat intervals, want 9 to 12", n)
		}
		// All instances are lost, and no node answers for a while.
		f.forgetAll()
		f.down(true)
		began = time.Now()
		time.Sleep(40 * beat)
		if n := f.count("", began); n > 4*60 { // one per interval, and a few more at the start
			t.Errorf("%d attempts at three nodes in 40 heartbeat intervals, want at most 240", n)
		}
		f.down(false)
		began = time.Now()
		time.Sleep(2 * beat)
		if f.state().Len() != 1000 {
			t.Errorf("%d of 1,000 instances are registered after two heartbeat intervals", f.state().Len())
		}
		calls, batches := f.count("", began), f.count("batch", began)
		if calls > 14 {
			t.Errorf("%d calls, want at most 14", calls)
		}
		first, last := time.Time{}, time.Time{}
		f.set(func() {
			for _, a := range f.asked {
				if strings.Contains(a.path, "batch") && a.at.After(began) {
					if first.IsZero() {
						first = a.at
					}
					last = a.at
				}
			}
		})
		t.Logf("back after %s: %d calls, %d of them batches, over %s", last.Sub(began), calls, batches, last.Sub(first))
		if last.Sub(first) < 9*batchDelay*9/10 {
			t.Errorf("1,000 registrations within %s, want at least %v", last.Sub(first), 9*batchDelay*9/10)
		}
	})
}

// A thousand clients start at the same moment and lose the registry at the same moment.
func TestClientsSpreadTheirCallsAfterAnOutage(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, _ *Client) {
		for i := range 1000 {
			c := f.client(t)
			mustRegister(t, c, payments(fmt.Sprint("p", i)))
		}
		peak := func(since time.Time) (most, all int) {
			slots := map[int]int{}
			f.mu.Lock()
			defer f.mu.Unlock()
			for _, a := range f.asked {
				if !a.at.Before(since) {
					slots[int(a.at.Sub(since)/(100*time.Millisecond))]++
					all++
				}
			}
			for _, n := range slots {
				most = max(most, n)
			}
			return most, all
		}
		time.Sleep(time.Nanosecond)
		began := time.Now()
		time.Sleep(2 * beat)
		most, _ := peak(began)
		if most > 100 {
			t.Errorf("%d calls in 100 ms at the start, want at most 100", most)
		}
		f.down(true)
		time.Sleep(6 * beat)
		f.down(false)
		f.forgetAll()
		began = time.Now()
		time.Sleep(2 * beat)
		most, all := peak(began)
		t.Logf("after an outage: %d calls in two beats, at most %d in a tenth of a second", all, most)
		if f.state().Len() != 1000 {
			t.Errorf("%d of 1,000 instances are registered after two heartbeat intervals", f.state().Len())
		}
		if most > 150 {
			t.Errorf("%d calls in 100 ms, want at most 150", most)
		}
	})
}
