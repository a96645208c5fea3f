package clienttest_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/clienttest"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func instance(id string) registry.Instance {
	return registry.Instance{Service: "payments", ID: id, Address: "127.0.0.1", Port: 8080}
}

func newServer(t *testing.T) *clienttest.Server {
	s := clienttest.NewServer()
	t.Cleanup(s.Close)
	return s
}

// eventually waits until a client discovers as many instances.
func eventually(t *testing.T, c *client.Client, want int) {
	t.Helper()
	testutil.Eventually(t, 10*time.Second, func() error {
		instances, err := c.Discover(t.Context(), "payments")
		if len(instances) != want {
			return fmt.Errorf("%d instances, want %d: %w", len(instances), want, err)
		}
		return nil
	})
}

func TestClientSeesChangesOfTheTest(t *testing.T) {
	s := newServer(t)
	c := s.Client()
	if _, err := c.Discover(t.Context(), "payments"); !errors.Is(err, registry.ErrServiceNotFound) {
		t.Errorf("an empty registry: %v; want ErrServiceNotFound", err)
	}
	s.Register(instance("p1"))
	s.Register(instance("p2"))
	eventually(t, c, 2)
	s.ReportHealth("payments", "p1", "", registry.Unhealthy)
	eventually(t, c, 1)
	s.Deregister("payments", "p2")
	eventually(t, c, 0)
	if all := s.Instances("payments"); len(all) != 1 || all[0].ID != "p1" || s.Instances("orders") != nil {
		t.Errorf("registered: %+v; want only p1 of payments", all)
	}
}

// TestRegistrations: heartbeats, the expiry of a lease, and drains work like in a cluster.
func TestRegistrations(t *testing.T) {
	s := newServer(t)
	watching, leaving, crashing := s.Client(), s.Client(), s.Client()
	r, err := leaving.Register(t.Context(), instance("p1"))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := crashing.Register(t.Context(), instance("p2"), client.WithTTL(time.Second)); err != nil {
		t.Fatal(err)
	}
	eventually(t, watching, 2)
	_ = crashing.Close()
	eventually(t, watching, 1)
	if err := r.Drain(t.Context()); err != nil {
		t.Errorf("drain: %v; want no error", err)
	}
	if _, err := watching.Discover(t.Context(), "payments"); !errors.Is(err, registry.ErrNoHealthyInstances) {
		t.Errorf("after the drain: %v; want ErrNoHealthyInstances", err)
	}
}

func TestClientsUseTheirCacheAfterAStop(t *testing.T) {
	s := newServer(t)
	s.Register(instance("p1"))
	c := s.Client()
	eventually(t, c, 1)
	s.Stop()
	eventually(t, c, 1)
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, err := c.DiscoverWith(ctx, "payments"); err == nil {
		t.Error("a server responded after it was stopped; want an error")
	}
}

// TestClientsKnowAChangeWhenItReturns with clients that ask for each discovery at first, and then read a stream.
func TestClientsKnowAChangeWhenItReturns(t *testing.T) {
	s := newServer(t)
	clients := []*client.Client{s.Client(), s.Client()}
	s.Register(instance("p1"))
	for start := time.Now(); time.Since(start) < 200*time.Millisecond; {
		for _, status := range []registry.Status{registry.Unhealthy, registry.Healthy} {
			s.ReportHealth("payments", "p1", "", status)
			for _, c := range clients {
				if i, err := c.Discover(t.Context(), "payments"); (len(i) == 1) != (status == registry.Healthy) {
					t.Fatalf("%s after %s: %d instances, %v; want the instance only while it is healthy", status,
						time.Since(start), len(i), err)
				}
			}
		}
	}
}

func TestInvalidInstancePanics(t *testing.T) {
	s := newServer(t)
	defer func() {
		if text := fmt.Sprint(recover()); !strings.Contains(text, "port") {
			t.Errorf("recovered %q; want a panic about the port", text)
		}
	}()
	s.Register(registry.Instance{Service: "payments", Address: "127.0.0.1"})
}
