package client

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/registry"
)

func TestLeaseWithoutTTLHasDefault(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, _ *faultyNetwork, c *Client) {
		i := payments("p1")
		i.Lease = &registry.Lease{DeregisterAfter: registry.Duration(time.Hour)}
		stored := mustRegister(t, c, i).Instance()
		if want := (registry.Lease{TTL: registry.Duration(DefaultTTL), DeregisterAfter: i.Lease.DeregisterAfter}); *stored.Lease != want {
			t.Errorf("got %+v, want %+v", *stored.Lease, want)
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
					registeredBefore && (!one.has("p0") || two.has("p0")) {
					t.Errorf("registered in cluster one: %v, in cluster two: %v; want all in one", one.state().Len(), two.state().Len())
				}
				if err := r.Close(t.Context()); err != nil || one.has("p1") {
					t.Errorf("still registered after Close: %v", err)
				}
			})
		})
	}
}
