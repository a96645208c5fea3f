package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/registry"
)

const beat = DefaultTTL / heartbeatsPerTTL

func TestThreeHeartbeatsPerTTL(t *testing.T) {
	withRegistry(t, 3, func(t *testing.T, f *fakeRegistry, c *Client) {
		r := mustRegister(t, c, payments("p1"))
		began := time.Now()
		time.Sleep(20 * DefaultTTL)
		if n := f.count("heartbeats", began); n < 54 || n > 68 {
			t.Errorf("%d heartbeats in 20 TTLs", n)
		}
		if s := r.Status(); s.State != Registered || time.Since(s.LastHeartbeat) > 2*beat || !s.Created || s.Err != nil {
			t.Errorf("%+v", s)
		}
		if err := r.Close(t.Context()); err != nil || f.has("p1") || r.Status().State != Deregistered {
			t.Errorf("%v, %+v", err, r.Status())
		}
		time.Sleep(time.Nanosecond)
		began = time.Now()
		time.Sleep(DefaultTTL)
		if err := r.Close(t.Context()); err != nil || f.count("", began) != 0 {
			t.Errorf("calls after Close: %v", err)
		}
	})
}

func TestLeaseWithoutTTLHasDefault(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, _ *fakeRegistry, c *Client) {
		i := payments("p1")
		i.Lease = &registry.Lease{DeregisterAfter: registry.Duration(time.Hour)}
		stored := mustRegister(t, c, i).Instance()
		if want := (registry.Lease{TTL: registry.Duration(DefaultTTL), DeregisterAfter: i.Lease.DeregisterAfter}); *stored.Lease != want {
			t.Errorf("got %+v, want %+v", *stored.Lease, want)
		}
	})
}

func TestLostInstanceIsRegisteredAgain(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *fakeRegistry, c *Client) {
		r := mustRegister(t, c, payments("p1"))
		if err := r.Report(t.Context(), registry.Unhealthy, "warming up"); err != nil {
			t.Fatal(err)
		}
		f.forget("p1")
		time.Sleep(beat * 12 / 10)
		if s := r.Status(); !f.has("p1") || s.Reregistered != 1 || !errors.Is(s.Reason, ErrForgotten) ||
			s.State != Registered {
			t.Errorf("%+v", s)
		}
		wantReport := func(change func(*registry.Instance)) {
			t.Helper()
			f.mu.Lock()
			defer f.mu.Unlock()
			for name, i := range f.instances {
				if i.Status != registry.Unhealthy {
					t.Errorf("the status is %s after the registration, want unhealthy", i.Status)
				}
				change(&i)
				f.instances[name] = i
			}
		}
		wantReport(func(i *registry.Instance) { i.Port = 1 })
		time.Sleep(beat * 12 / 10)
		if s := r.Status(); s.Reregistered != 2 || !errors.Is(s.Reason, ErrReplaced) || r.Instance().Port != 8080 {
			t.Errorf("%+v", s)
		}
		wantReport(func(*registry.Instance) {})
	})
}

// The instance is registered with another document while a heartbeat is on its way. The answer then means nothing.
func TestHeartbeatOfEarlierDocumentIsIgnored(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *fakeRegistry, c *Client) {
		r := mustRegister(t, c, payments("p1"))
		f.set(func() {
			f.onRequest = func(call *http.Request, _ string) error {
				if strings.HasSuffix(call.URL.Path, "heartbeats") {
					f.set(func() { f.onRequest = nil })
					heavier := payments("p1")
					heavier.Weight = 200
					mustRegister(t, c, heavier)
				}
				return nil
			}
		})
		time.Sleep(3 * beat)
		if s := r.Status(); s.Reregistered != 0 || s.State != Registered || r.Instance().Weight != 200 {
			t.Errorf("%+v, %+v", s, r.Instance())
		}
	})
}

// Registering lost instances can take longer than their TTL. The others still need their heartbeats.
func TestRegistrationsDoNotDelayHeartbeats(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *fakeRegistry, c *Client) {
		const ttl = 3 * time.Second
		for n := range 2500 {
			mustRegister(t, c, payments(fmt.Sprint("p", n)), InBackground(), WithTTL(ttl))
		}
		time.Sleep(10 * ttl)
		kept := c.registrations.byName[api.InstanceName{Service: "payments", ID: "p0"}]
		f.set(func() {
			for name := range f.instances {
				if name.ID != "p0" {
					delete(f.instances, name)
				}
			}
		})
		for range 100 {
			time.Sleep(100 * time.Millisecond)
			// The interval varies by a tenth, and registrations can take another half.
			if s := kept.Status(); time.Since(s.LastHeartbeat) > ttl/3*7/4 {
				t.Fatalf("no heartbeat for %s", time.Since(s.LastHeartbeat))
			}
		}
		f.set(func() {
			if len(f.instances) != 2500 {
				t.Errorf("%d of 2,500 instances are registered", len(f.instances))
			}
		})
	})
}

func TestRegistrationsShareCalls(t *testing.T) {
	withRegistry(t, 3, func(t *testing.T, f *fakeRegistry, c *Client) {
		began := time.Now()
		for i := range 1000 {
			mustRegister(t, c, payments(fmt.Sprint("p", i)), InBackground())
		}
		time.Sleep(beat)
		if n := f.count("batch", began); n < 10 || n > 11 {
			t.Errorf("%d batches", n)
		}
		time.Sleep(beat)
		began = time.Now()
		time.Sleep(10 * beat)
		if n := f.count("", began); n < 9 || n > 12 {
			t.Errorf("%d calls in ten heartbeat intervals", n)
		}
		// All instances are lost, and no node answers for a while.
		f.set(func() { clear(f.instances) })
		f.down(true)
		began = time.Now()
		time.Sleep(40 * beat)
		if n := f.count("", began); n > 4*60 { // one per interval, and a few more at the start
			t.Errorf("%d attempts at three nodes in 40 heartbeat intervals", n)
		}
		f.down(false)
		began = time.Now()
		time.Sleep(2 * beat)
		f.set(func() {
			if len(f.instances) != 1000 {
				t.Errorf("%d of 1,000 instances are registered after two heartbeat intervals", len(f.instances))
			}
		})
		calls, batches := f.count("", began), f.count("batch", began)
		if calls > 14 {
			t.Errorf("%d calls", calls)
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
			t.Errorf("1,000 registrations within %s", last.Sub(first))
		}
	})
}

// A thousand clients start at the same moment and lose the registry at the same moment.
func TestClientsSpreadTheirCallsAfterAnOutage(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *fakeRegistry, _ *Client) {
		for i := range 1000 {
			c := f.client(t, 1)
			defer func() { _ = c.Close() }()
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
			t.Errorf("%d calls in 100 ms at the start", most)
		}
		f.down(true)
		time.Sleep(20 * beat)
		f.down(false)
		f.set(func() { clear(f.instances) })
		began = time.Now()
		time.Sleep(2 * beat)
		most, all := peak(began)
		t.Logf("after an outage: %d calls in two beats, at most %d in a tenth of a second", all, most)
		f.set(func() {
			if len(f.instances) != 1000 {
				t.Errorf("%d of 1,000 instances are registered after two heartbeat intervals", len(f.instances))
			}
		})
		if most > 150 {
			t.Errorf("%d calls in 100 ms", most)
		}
	})
}

func TestFrozenNodeDoesNotExpireTheLease(t *testing.T) {
	withRegistry(t, 2, func(t *testing.T, f *fakeRegistry, c *Client) {
		r := mustRegister(t, c, payments("p1"))
		f.set(func() {
			f.onRequest = func(r *http.Request, _ string) error {
				if r.URL.Host == "n1:7300" {
					return hang(r.Context())
				}
				return nil
			}
		})
		for range 100 {
			time.Sleep(time.Second)
			if s := r.Status(); time.Since(s.LastHeartbeat) > DefaultTTL*2/3 {
				t.Fatalf("no heartbeat for %s", time.Since(s.LastHeartbeat))
			}
		}
	})
}

func TestRegisterInBackgroundWithoutRegistry(t *testing.T) {
	withRegistry(t, 3, func(t *testing.T, f *fakeRegistry, c *Client) {
		f.down(true)
		r := mustRegister(t, c, payments("p1"), InBackground())
		time.Sleep(time.Hour)
		if s := r.Status(); s.State != Retrying || s.Err == nil {
			t.Errorf("%+v", s)
		}
		f.down(false)
		time.Sleep(2 * beat)
		if r.Status().State != Registered || !f.has("p1") {
			t.Errorf("%+v", r.Status())
		}
	})
}

func TestRegisterAgainReplacesTheDocument(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *fakeRegistry, c *Client) {
		r := mustRegister(t, c, payments("p1"))
		heavier := payments("p1")
		heavier.Weight = 200
		if again := mustRegister(t, c, heavier, WithTTL(3*time.Second)); again != r {
			t.Error("Register returned another Registration")
		}
		began := time.Now()
		time.Sleep(30 * time.Second)
		if n := f.count("heartbeats", began); n < 26 || n > 36 {
			t.Errorf("%d heartbeats", n)
		}
		if i := r.Instance(); i.Weight != 200 || r.Status().Reregistered != 0 {
			t.Errorf("%+v", i)
		}
		heavier.Zone = "forbidden"
		if _, err := c.Register(t.Context(), heavier); err == nil {
			t.Error("the document was accepted")
		}
		time.Sleep(time.Minute)
		if s := r.Status(); s.State != Registered || r.Instance().Zone != "" {
			t.Errorf("%+v", s)
		}
	})
}

func TestChanges(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *fakeRegistry, c *Client) {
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
			t.Errorf("%v", seen)
		}
	})
}

// clusters serves one registry per host. The host name is also the cluster id.
type clusters map[string]*fakeRegistry

func newClusters(names ...string) clusters {
	c := clusters{}
	for _, name := range names {
		c[name] = &fakeRegistry{
			instances: map[api.InstanceName]registry.Instance{}, answers: map[string]*http.Response{}, bodies: map[string][]byte{},
		}
	}
	return c
}

func (c clusters) RoundTrip(r *http.Request) (*http.Response, error) {
	name := r.URL.Host
	var response *http.Response
	var err error
	switch expected := r.Header.Get(api.HeaderCluster); {
	case expected != "" && expected != name:
		response = answered(r, http.StatusConflict, api.NewProblem(api.CodeConflict, "another cluster"))
	case r.URL.Path == api.PathCluster:
		response = answered(r, http.StatusOK, api.Cluster{ID: name, Nodes: []api.Node{{HTTP: "http://" + name}}})
	default:
		response, err = c[name].RoundTrip(r)
	}
	if response != nil {
		response.Header.Set(api.HeaderCluster, name)
	}
	return response, err
}

func (c clusters) client(t *testing.T) *Client {
	t.Helper()
	client, err := New(Config{Addrs: []string{"http://one", "http://two"}, InOrder: true, Transport: c})
	if err != nil {
		t.Fatal(err)
	}
	return client
}

func noLeader(*http.Request, string) error { return api.NewProblem(api.CodeNoLeader, "no leader") }

func TestWritesStayInTheirCluster(t *testing.T) {
	for name, registeredBefore := range map[string]bool{"first call": false, "later call": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newClusters("one", "two")
				client := c.client(t)
				defer client.Close()
				if registeredBefore {
					mustRegister(t, client, payments("p0"))
				}
				c["one"].set(func() { c["one"].onRequest = noLeader })
				time.AfterFunc(10*time.Minute, func() { c["one"].set(func() { c["one"].onRequest = nil }) })
				r := mustRegister(t, client, payments("p1"))
				time.Sleep(time.Minute)
				if !c["one"].has("p1") || c["two"].has("p1") ||
					registeredBefore && (!c["one"].has("p0") || c["two"].has("p0")) {
					t.Errorf("registered in cluster one: %v, in cluster two: %v", c["one"].instances, c["two"].instances)
				}
				if err := r.Close(t.Context()); err != nil || c["one"].has("p1") {
					t.Errorf("still registered after Close: %v", err)
				}
			})
		})
	}
}

func TestWritesMoveToARecoveredCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newClusters("one", "two")
		client := c.client(t)
		defer client.Close()
		mustRegister(t, client, payments("p1"))
		time.Sleep(time.Minute)
		c["one"].down(true)
		down := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := client.Register(ctx, payments("p2")); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(down); took < 25*time.Second || took > 40*time.Second {
			t.Errorf("the client wrote to the new cluster after %s", took)
		}
		time.Sleep(15 * time.Second)
		if !c["two"].has("p1") {
			t.Error("the earlier registration did not move")
		}
	})
}
