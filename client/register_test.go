package client

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/registry"
)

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

func TestRegisterInBackgroundWithoutRegistry(t *testing.T) {
	withRegistry(t, 3, func(t *testing.T, f *fakeRegistry, c *Client) {
		f.down(true)
		r := mustRegister(t, c, payments("p1"), InBackground())
		time.Sleep(time.Hour)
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
			t.Errorf("got %v, want %q", seen, "[registered retrying registered deregistered]")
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
			t.Errorf("the client wrote to the new cluster after %s, want %v to %v", took, 25*time.Second, 40*time.Second)
		}
		time.Sleep(15 * time.Second)
		if !c["two"].has("p1") {
			t.Error("the earlier registration did not move")
		}
	})
}
