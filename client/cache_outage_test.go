package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/musterhq/muster/client/grpcresolver"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

const week = 7 * 24 * time.Hour

// callersInMemory are like [callers], for virtual time. The balancer and gRPC both end the watch of an idle service.
var callersInMemory = map[string]func(*testing.T, *Client) func() error{
	"Discover": func(t *testing.T, c *Client) func() error {
		return func() error {
			_, err := c.Discover(t.Context(), "payments")
			return err
		}
	},
	"mesh": func(t *testing.T, c *Client) func() error {
		transport := mesh.NewTransport(c, mesh.WithBase(&http.Transport{DialContext: network.DialContext}))
		t.Cleanup(func() { _ = transport.Close() })
		return func() error { return getPayments(transport) }
	},
	"grpcresolver": func(t *testing.T, c *Client) func() error {
		dial := func(ctx context.Context, address string) (net.Conn, error) {
			return network.DialContext(ctx, "tcp", address)
		}
		options, _ := grpcresolver.DialOptions(c)
		conn, err := grpc.NewClient("muster:///payments",
			append(options, grpc.WithContextDialer(dial), grpc.WithTransportCredentials(insecure.NewCredentials()))...)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		return func() error {
			_, err := healthpb.NewHealthClient(conn).Check(limited(t), &healthpb.HealthCheckRequest{})
			return err
		}
	},
}

// registerInMemory starts an instance of payments for HTTP and gRPC, and registers it without a lease.
func registerInMemory(t *testing.T, cluster *testCluster) {
	handler := grpc.NewServer()
	healthpb.RegisterHealthServer(handler, health.NewServer())
	server := &httptest.Server{
		Listener: network.Listen(), Config: &http.Server{Handler: handler, Protocols: new(http.Protocols)},
	}
	server.Config.Protocols.SetHTTP1(true)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	t.Cleanup(server.Close)
	cluster.write(operation.Register{Instance: instanceAt("p1", server)})
}

// stopCluster begins an outage. It also ends the timers of the nodes, which make a virtual week slow.
func stopCluster(cluster *testCluster) {
	for _, n := range cluster.nodes {
		n.intercept(down)
	}
	cluster.log.Close()
}

// With -short, the outage takes five hours, because the client's retries during a week need several seconds.
func TestRareCallsSucceedDuringAnOutageOfAWeek(t *testing.T) {
	for name, newCaller := range callersInMemory {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := newCluster(t, "C1")
				registerInMemory(t, cluster)
				n := startNode(t, cluster)
				call := newCaller(t, newClient(t, nil, n))
				if err := call(); err != nil {
					t.Fatal(err)
				}
				stopCluster(cluster)
				for _, pause := range []time.Duration{2 * time.Hour, testutil.ShortOr(3*time.Hour, week)} {
					time.Sleep(pause)
					if err := call(); err != nil {
						t.Fatalf("after a pause of %s: %v", pause, err)
					}
				}

				time.Sleep(time.Hour)
				cluster.rewind(0)
				cluster.remove("payments", "p1")
				n.intercept(nil)
				if err := call(); err == nil {
					t.Error("the call has succeeded, want that the registry's answer removes the instance")
				}
			})
		})
	}
}

func TestCacheFileOutlastsAnOutageOfAWeek(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "p1", registry.Healthy)
		n := startNode(t, cluster)
		file := filepath.Join(t.TempDir(), "cache")
		keep(t, n, file)

		// This process calls another service, so it writes the file again.
		c := newClient(t, func(c *Config) { c.CacheFile = file }, n)
		time.Sleep(2 * time.Hour)
		_, _ = c.Discover(t.Context(), "orders")
		_ = c.Close()

		stopCluster(cluster)
		time.Sleep(week)
		wantDiscovered(t, newClient(t, func(c *Config) { c.CacheFile = file }, n), "p1")
	})
}

func TestUnusedServicesCostTheNodesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "p1", registry.Healthy)
		n := startNode(t, cluster)
		c := newClient(t, nil, n)
		wantDiscovered(t, c, "p1")
		_, _ = c.Discover(t.Context(), "misspelled")
		time.Sleep(time.Hour)

		before := len(n.requests())
		n.CloseClientConnections() // A watch would be opened again.
		time.Sleep(time.Hour)
		if requests := n.requests()[before:]; len(requests) > 0 {
			t.Errorf("got the requests %v, want none", requests)
		}
		if _, cached := c.Age("misspelled"); cached {
			t.Error("a name without instances is still cached")
		}
	})
}

func TestLimitRemovesTheLeastRecentlyUsedService(t *testing.T) {
	c := newCache(time.Minute, nil)
	instances := []*registry.Instance{{ID: "i1"}}
	for n := range maxServices {
		age := time.Duration(n) * time.Hour
		saved := savedService{Service: fmt.Sprint("s", n), Instances: instances, VerifiedAt: time.Now().Add(-age)}
		c.load(saved, receivedPolicy{})
	}
	c.dropUnused()
	if _, err := c.addWatcher("new"); err != nil {
		t.Fatal(err)
	}
	if oldest := fmt.Sprint("s", maxServices-1); len(c.services) != maxServices || c.services[oldest] != nil {
		t.Errorf("got %d services, want %d without %s", len(c.services), maxServices, oldest)
	}
}

// wantDiscovered checks the healthy instances of payments. Without IDs, the service must not be found.
func wantDiscovered(t *testing.T, c *Client, ids ...string) {
	t.Helper()
	found, err := c.Discover(t.Context(), "payments")
	isExpectedError := err == nil || errors.Is(err, registry.ErrServiceNotFound)
	if !isExpectedError || fmt.Sprint(idsOf(found)) != fmt.Sprint(ids) {
		t.Fatalf("got %v, %v; want %v", idsOf(found), err, ids)
	}
}
