package client

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client/grpcresolver"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// These tests call services with a client as the source. Those with the dialer need real sockets, and so real time.

// callers return a function that makes one call to the service payments.
var callers = map[string]func(*testing.T, lb.Source) func() error{
	"HTTP": func(t *testing.T, c lb.Source) func() error {
		transport := mesh.NewTransport(c, mesh.WithStrategy("round-robin"))
		t.Cleanup(func() { _ = transport.Close() })
		return func() error { return getPayments(transport) }
	},
	"gRPC": func(t *testing.T, c lb.Source) func() error {
		options, _ := grpcresolver.DialOptions(c, grpcresolver.WithStrategy("round-robin"))
		conn, err := grpc.NewClient("muster:///payments",
			append(options, grpc.WithTransportCredentials(insecure.NewCredentials()))...)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		return func() error {
			_, err := healthpb.NewHealthClient(conn).Check(limited(t), &healthpb.HealthCheckRequest{})
			return err
		}
	},
	"dialer": func(t *testing.T, c lb.Source) func() error {
		dialer, _ := mesh.NewDialer(c)
		t.Cleanup(func() { _ = dialer.Close() })
		return func() error {
			return getPayments(&http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true})
		}
	},
}

func getPayments(transport http.RoundTripper) error {
	response, err := (&http.Client{Transport: transport}).Get("http://payments/")
	if err != nil {
		return err
	}
	return response.Body.Close()
}

// startInstance starts a server for HTTP and gRPC.
func startInstance(t *testing.T) *httptest.Server {
	handler := grpc.NewServer()
	healthpb.RegisterHealthServer(handler, health.NewServer())
	server := httptest.NewUnstartedServer(handler) // It responds to HTTP/1 with a status that is no failure.
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetHTTP1(true)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	t.Cleanup(server.Close)
	return server
}

func kill(server *httptest.Server) { _ = server.Config.Close() }

func instanceAt(id string, server *httptest.Server) registry.Instance {
	address := netip.MustParseAddrPort(server.Listener.Addr().String())
	i := registry.Instance{Service: "payments", ID: id, Address: address.Addr().String(), Port: int(address.Port())}
	return i.Normalize()
}

// eventuallyFails waits until a call fails with a text.
func eventuallyFails(t *testing.T, call func() error, text string) (err error) {
	t.Helper()
	testutil.Eventually(t, 20*time.Second, func() error {
		if err = call(); err == nil || !strings.Contains(err.Error(), text) {
			return fmt.Errorf("want an error with %q, got: %w", text, err)
		}
		return nil
	})
	return err
}

// Slow: leases of 2 s must expire, and real sockets rule out virtual time.
func TestCallsContinueIfHeartbeatsAreLost(t *testing.T) {
	for name, newCaller := range callers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := newCluster(t, "C1")
			n := startNode(t, cluster)
			owner, servers := newClient(t, nil, n), []*httptest.Server{startInstance(t), startInstance(t)}
			for id, server := range servers {
				mustRegister(t, owner, instanceAt(fmt.Sprint(id), server), WithTTL(2*time.Second))
			}
			var log testutil.LogBuffer
			c := newClient(t, func(c *Config) { c.Logger = slog.New(slog.NewTextHandler(&log, nil)) }, n)
			call := newCaller(t, c)
			testutil.Eventually(t, 20*time.Second, call)
			_ = owner.Close()
			_ = eventuallyFails(t, func() error {
				_, err := c.Discover(t.Context(), "payments")
				return err
			}, "lease expired")
			for range 50 {
				if err := call(); err != nil {
					t.Fatalf("after the leases have expired: %v", err)
				}
			}
			// One is deregistered and still runs. The other is dropped, so that no call reaches the next process at its
			// address.
			cluster.remove("payments", "0")
			kill(servers[1])
			_ = eventuallyFails(t, call, "no healthy instances")
			if n := strings.Count(log.String(), "most of the service's leases have expired"); n != 1 {
				t.Errorf("logged %d times, want once:\n%s", n, &log)
			}
		})
	}
}

func TestErrorOfACallCarriesTheErrorOfTheCache(t *testing.T) {
	for name, newCaller := range callers {
		for want, fail := range map[error]func(*secureCluster){
			ErrUnauthorized: (*secureCluster).revoke,
			ErrForbidden:    func(c *secureCluster) { c.writeToken("orders") },
		} {
			t.Run(name+"/"+want.Error(), func(t *testing.T) {
				t.Parallel()
				c, server := newSecureCluster(t, "payments"), startInstance(t)
				c.write(operation.Register{Instance: instanceAt("old", server)})
				call := newCaller(t, c.client)
				testutil.Eventually(t, 20*time.Second, call)
				fail(c)
				kill(server)
				err := eventuallyFails(t, call, "token")
				if !strings.Contains(err.Error(), "s old and may be stale") ||
					(name != "gRPC" && !errors.Is(err, want)) {
					t.Errorf("got %v, want %v and the age", err, want)
				}
				c.write(operation.Register{Instance: instanceAt("old", startInstance(t))})
				c.writeToken("payments")
				testutil.Eventually(t, 20*time.Second, func() error {
					return errors.Join(call(), c.client.CacheError("payments"))
				})
			})
		}
	}
}

// Meanwhile, later changes are used immediately.
func TestMeshAcknowledgesARemovalAfterItsRunningRequests(t *testing.T) {
	for latency, want := range map[time.Duration]time.Duration{
		3 * time.Second: 2 * time.Second, time.Minute: 5 * time.Second,
	} {
		withThreeNodes(t, func(t *testing.T, cluster *testCluster, c *Client, _ *Registration) {
			slow := network.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
				time.Sleep(latency)
			}))
			defer slow.Close()
			next := network.NewServer(http.NotFoundHandler())
			defer next.Close()
			r := mustRegister(t, c, instanceAt("p1", slow))
			transport := mesh.NewTransport(struct{ lb.Source }{c}, mesh.WithRetries(0),
				mesh.WithBase(&http.Transport{DialContext: network.DialContext}))
			defer transport.Close()
			go func() { _ = getPayments(transport) }()
			time.Sleep(time.Second)
			time.AfterFunc(time.Second, func() {
				cluster.write(operation.Register{Instance: instanceAt("p2", next)})
				time.Sleep(500 * time.Millisecond)
				if err := getPayments(transport); err != nil {
					t.Errorf("the new instance is not used: %v", err)
				}
			})
			start := time.Now()
			if err := r.Drain(t.Context()); err != nil || time.Since(start).Truncate(time.Second) != want {
				t.Errorf("the drain has returned %v after %s, want success after %s", err, time.Since(start), want)
			}
		})
	}
}

func TestLargeServiceDoesNotStopTheOthers(t *testing.T) {
	withThreeNodes(t, func(t *testing.T, cluster *testCluster, c *Client, _ *Registration) {
		cluster.put("shop", "s1", registry.Healthy)
		for _, service := range []string{"shop", "payments"} {
			t.Cleanup(concurrent.Start(t.Context(), func(ctx context.Context) {
				for range c.Watch(ctx, service) {
					continue
				}
			}))
		}
		time.Sleep(time.Second)
		for _, n := range cluster.nodes {
			n.intercept(func(w http.ResponseWriter, r *http.Request) bool {
				large := slices.Contains(r.URL.Query()["service"], "shop")
				if large {
					delta, _ := api.Encode(api.Delta{Service: "shop"})
					fmt.Fprintf(w, `{"event":"delta","data":%s`, delta)
					_, _ = w.Write(make([]byte, 64<<20))
				}
				return large
			})
		}
		cluster.put("payments", "p2", registry.Healthy)
		time.Sleep(time.Second)
		if instances, err := c.Discover(t.Context(), "payments"); len(instances) != 2 ||
			c.CacheError("payments") != nil {
			t.Errorf("payments has %v, %v, want p1 and p2", idsOf(instances), err)
		}
		if _, err := c.Discover(t.Context(), "shop"); !errors.Is(err, ErrTooLarge) ||
			!errors.Is(c.CacheError("shop"), ErrTooLarge) {
			t.Errorf("shop: %v, want %v", err, ErrTooLarge)
		}
		for _, n := range cluster.nodes {
			n.intercept(nil)
		}
		time.Sleep(time.Minute)
		if age, _ := c.Age("shop"); age > 15*time.Second || c.CacheError("shop") != nil {
			t.Errorf("shop is %s old, with the error %v; want that it is watched again", age, c.CacheError("shop"))
		}
	})
}

// The source is a wrapper, which must pass on the identity.
func TestCallerConnectsOnlyWhenItHasItsCertificate(t *testing.T) {
	pki := testutil.NewPKI(t)
	for name, newCaller := range callers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
			if err != nil {
				t.Fatal(err)
			}
			cluster, i := newCluster(t, "C1"), instanceAt("p1", &httptest.Server{Listener: l})
			i.Identity = true
			cluster.write(operation.Register{Instance: i})
			n := startNode(t, cluster)
			n.intercept(func(w http.ResponseWriter, r *http.Request) bool {
				return r.URL.Path == api.PathCertificates && unresponsive(w, r)
			})
			c := newClient(t, func(c *Config) { c.Identity = "shop" }, n)
			call := newCaller(t, struct{ lb.Source }{c})
			defer concurrent.Start(t.Context(), func(context.Context) { _ = call() })()
			defer l.Close()

			_ = l.SetDeadline(time.Now().Add(300 * time.Millisecond))
			if conn, err := l.Accept(); err == nil {
				_ = conn.Close()
				t.Fatal("the instance has a connection before the caller has a certificate")
			}
			c.identity.Update(testutil.ServiceCertificate(t, pki, "shop"), nil)
			_ = l.SetDeadline(time.Now().Add(20 * time.Second))
			conn, err := l.Accept()
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			const tlsHandshake = 22
			if first, err := bufio.NewReader(conn).ReadByte(); first != tlsHandshake {
				t.Errorf("the connection begins with %q, %v, want TLS", first, err)
			}
		})
	}
}

func TestCallerWithoutAnIdentityIsToldWhyItIsRefused(t *testing.T) {
	for _, name := range []string{"HTTP", "gRPC"} {
		cluster, i := newCluster(t, "C1"), instanceAt("p1", startInstance(t))
		i.Identity = true
		cluster.write(operation.Register{Instance: i})
		policy := registry.Policy{Service: "payments", Access: &registry.Access{Enforce: true}}
		_, _, err := cluster.leader.Node.ChangePolicy(t.Context(), node.Caller{}, fsm.PolicyChange{Policy: policy}, 0)
		if err != nil {
			t.Fatal(err)
		}
		err = callers[name](t, newClient(t, nil, startNode(t, cluster)))()
		if err == nil || !strings.Contains(err.Error(), "without an identity") {
			t.Errorf("%s: got %v, want a refusal", name, err)
		}
	}
}
