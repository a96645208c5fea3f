package grpcresolver_test

import (
	"context"
	"net"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/client/grpcresolver"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// withPolicy returns a source in which the version of each server is its ID.
func withPolicy(t *testing.T, p registry.Policy, servers ...*server) lb.Source {
	t.Helper()
	reg := registry.New()
	p.Service = "payments"
	if err := reg.SetPolicy(p); err != nil {
		t.Fatal(err)
	}
	for _, s := range servers {
		i := s.instance()
		i.Metadata = map[string]string{"version": s.id}
		if _, err := reg.Register(i); err != nil {
			t.Fatal(err)
		}
	}
	return lb.Local(reg)
}

type lateListener struct {
	net.Listener
	from time.Time
}

func (l lateListener) Accept() (net.Conn, error) {
	time.Sleep(time.Until(l.from))
	return l.Listener.Accept()
}

// startLate starts a server whose connections are ready only after a delay.
func startLate(t *testing.T, id string, delay time.Duration) *server {
	return serve(t, id, lateListener{network.Listen(), time.Now().Add(delay)})
}

func TestSplitHoldsFromTheFirstCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stable, canary := startLate(t, "stable", 100*time.Millisecond), startServer(t, "canary")
		client := newClient(t, withPolicy(t, registry.Policy{Split: registry.Split{"canary": 20}}, stable, canary))
		if failed := callMany(t, client, 4, 500); failed > 0 || canary.calls.Load() < 45 || canary.calls.Load() > 160 {
			t.Errorf("%d of 500 calls failed, and the canary got %d", failed, canary.calls.Load())
		}
		canary.Stop()
		synctest.Wait()
		if failed := callMany(t, client, 4, 100); failed > 0 {
			t.Errorf("%d calls failed without the canary", failed)
		}
	})
}

func TestShareOfZeroGetsNoCallsWhileOthersHaveNoConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stable, bad := startLate(t, "stable", 3*time.Second), startServer(t, "bad")
		client := newClient(t, withPolicy(t, registry.Policy{Split: registry.Split{"bad": 0}}, stable, bad))
		if address, err := call(t.Context(), client); address != stable.address {
			t.Errorf("the first call went to %q, with the error %v", address, err)
		}
		stable.Stop()
		synctest.Wait()
		if _, err := call(t.Context(), client); status.Code(err) != codes.Unavailable || bad.calls.Load() > 0 {
			t.Errorf("got %v, and %d calls for the share of 0", err, bad.calls.Load())
		}
	})
}

func TestMetadataPinsAndIsSticky(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hidden, hung := startLate(t, "hidden", 100*time.Millisecond), startLate(t, "hung", time.Minute)
		policy := registry.Policy{
			Split: registry.Split{"a": 50, "b": 50}, PinHeader: "Muster-Version",
			Sticky: registry.Sticky{Header: "X-User"},
		}
		client := newClient(t, withPolicy(t, policy, startServer(t, "a"), startServer(t, "b"), hidden, hung))
		callWith := func(key, value string) string {
			address, err := call(metadata.AppendToOutgoingContext(t.Context(), key, value), client)
			if err != nil {
				t.Fatal(err)
			}
			return address
		}
		if callWith("muster-version", "hidden") != hidden.address {
			t.Error("the pin was ignored")
		}
		callWith("muster-version", "hung")
		for user := range 30 {
			if first := callWith("x-user", strconv.Itoa(user)); callWith("x-user", strconv.Itoa(user)) != first {
				t.Errorf("user %d has changed the version", user)
			}
		}
	})
}

// zonedService has instances whose zone is the first letter of their ID. It is called in virtual time.
type zonedService struct {
	t        *testing.T
	registry *registry.Registry
	servers  sync.Map // by ID
	delays   sync.Map // of new connections, by address
}

func newZonedService(t *testing.T, ids ...string) *zonedService {
	s := &zonedService{t: t, registry: registry.New()}
	for _, id := range ids {
		s.add(id, 0)
	}
	return s
}

func (s *zonedService) add(id string, delay time.Duration) {
	server := startServer(s.t, id)
	s.servers.Store(id, server)
	s.delay(id, delay)
	i := server.instance()
	i.Zone = id[:1]
	i.Metadata = map[string]string{"version": i.Zone}
	if _, err := s.registry.Register(i); err != nil {
		s.t.Fatal(err)
	}
}

func (s *zonedService) server(id string) *server {
	found, _ := s.servers.Load(id)
	return found.(*server)
}

func (s *zonedService) delay(id string, d time.Duration) { s.delays.Store(s.server(id).address, d) }

func (s *zonedService) dial(opts ...grpcresolver.Option) healthpb.HealthClient {
	dialer := grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		delay, _ := s.delays.Load(address)
		if err := sleep(delay.(time.Duration))(ctx); err != nil {
			return nil, err
		}
		return network.DialContext(ctx, "tcp", address)
	})
	dialing := []grpc.DialOption{dialer, grpc.WithIdleTimeout(time.Minute)}
	return dialWithOptions(s.t, "muster:///payments", lb.Local(s.registry), dialing, opts...)
}

// served makes a call that must succeed, and returns its instance and its duration.
func (s *zonedService) served(ctx context.Context, client healthpb.HealthClient) (id string, took time.Duration) {
	s.t.Helper()
	var i registry.Instance
	start := time.Now()
	if _, err := call(ctx, client, grpcresolver.Instance(&i)); err != nil {
		s.t.Fatal(err)
	}
	return i.ID, time.Since(start)
}

// forEachPreference runs a test for each way in which calls can prefer one of three instances.
func forEachPreference(t *testing.T, test func(context.Context, *zonedService, healthpb.HealthClient, string)) {
	for name, c := range map[string]struct {
		option    grpcresolver.Option
		key, zone string
	}{
		"key":                {option: grpcresolver.WithStrategy("rendezvous"), key: "ana"},
		"zone of the client": {option: grpcresolver.WithBalancer(lb.WithZone("b"))},
		"zone of the call":   {option: grpcresolver.WithStrategy("round-robin"), zone: "c"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newZonedService(t, "a", "b", "c")
				ctx := grpcresolver.WithZone(grpcresolver.WithKey(t.Context(), c.key), c.zone)
				connected := s.dial(c.option)
				s.served(ctx, connected)
				synctest.Wait()
				preferred, _ := s.served(ctx, connected)
				test(ctx, s, s.dial(c.option), preferred)
			})
		})
	}
}

func TestFirstCallWaitsForItsPreferredInstance(t *testing.T) {
	forEachPreference(t, func(ctx context.Context, s *zonedService, client healthpb.HealthClient, preferred string) {
		const delay = 300 * time.Millisecond
		s.delay(preferred, delay)
		for _, when := range []string{"on a new connection", "after the idle mode"} {
			if id, took := s.served(ctx, client); id != preferred || took != delay {
				s.t.Errorf("%s, the call went to %s after %v, want %s after %v", when, id, took, preferred, delay)
			}
			time.Sleep(5 * time.Minute)
		}
	})
}

func TestCallWaitsForItsRestartedInstance(t *testing.T) {
	forEachPreference(t, func(ctx context.Context, s *zonedService, client healthpb.HealthClient, preferred string) {
		s.served(ctx, client)
		time.Sleep(10 * time.Second)
		s.add(preferred, 300*time.Millisecond)
		synctest.Wait()
		if id, _ := s.served(ctx, client); id != preferred {
			s.t.Errorf("the call went to %s, want %s", id, preferred)
		}
	})
}

func TestDeadPreferredInstanceDelaysNoCall(t *testing.T) {
	forEachPreference(t, func(ctx context.Context, s *zonedService, client healthpb.HealthClient, preferred string) {
		s.server(preferred).Stop()
		if _, took := s.served(ctx, client); took > 0 {
			s.t.Errorf("the call took %v", took)
		}
	})
}

func TestSilentPreferredInstanceDelaysCallsBriefly(t *testing.T) {
	forEachPreference(t, func(ctx context.Context, s *zonedService, client healthpb.HealthClient, preferred string) {
		s.delay(preferred, time.Hour)
		start := time.Now()
		for _, timeout := range []time.Duration{5 * time.Millisecond, 200 * time.Millisecond} {
			short, cancel := context.WithTimeout(ctx, timeout)
			if _, took := s.served(short, client); took > timeout/2 {
				s.t.Errorf("a call with a timeout of %v took %v", timeout, took)
			}
			cancel()
		}
		s.served(ctx, client)
		if took := time.Since(start); took != time.Second {
			s.t.Errorf("calls waited for %v, want 1 s", took)
		}
		for range 100 { // Meanwhile, gRPC gives up and connects again.
			if _, took := s.served(ctx, client); took > 0 {
				s.t.Fatalf("a later call took %v", took)
			}
			time.Sleep(time.Second)
		}
	})
}

func TestCallsDoNotWaitIfAnotherInstanceIsAsGood(t *testing.T) {
	for _, strategy := range lb.Strategies() {
		synctest.Test(t, func(t *testing.T) {
			s := newZonedService(t, "a1")
			s.add("a2", time.Hour)
			s.add("b", time.Hour)
			client := s.dial(grpcresolver.WithStrategy(strategy))
			for _, ctx := range []context.Context{t.Context(), grpcresolver.WithZone(t.Context(), "a")} {
				for range 20 {
					if _, took := s.served(ctx, client); took > 0 {
						t.Fatalf("%s: a call took %v", strategy, took)
					}
				}
			}
		})
	}
}

func TestCallsDoNotWaitToProbeABreaker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newZonedService(t, "a", "b", "c")
		noEjection := lb.WithEjection(lb.Ejection{ConsecutiveFailures: -1})
		client := s.dial(grpcresolver.WithStrategy("round-robin"), grpcresolver.WithBalancer(noEjection))
		s.server("a").handle(fail(codes.Unavailable))
		waitForServers(t, client, s.server("b"), s.server("c"))
		callMany(t, client, 1, 100)
		time.Sleep(50 * time.Second) // The breaker is half-open now.
		s.delay("a", time.Hour)
		s.server("a").Stop()
		synctest.Wait()
		for range 50 {
			if _, took := s.served(t.Context(), client); took > 0 {
				t.Fatalf("a call took %v", took)
			}
		}
	})
}

func TestWaitingCallKeepsItsVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newZonedService(t, "canary")
		s.add("stable", 900*time.Millisecond)
		policy := registry.Policy{Service: "payments", Split: registry.Split{"c": 5}}
		if err := s.registry.SetPolicy(policy); err != nil {
			t.Fatal(err)
		}
		failed := callMany(t, s.dial(), 100, 100)
		if got := s.server("canary").calls.Load(); failed > 0 || got > 30 {
			t.Errorf("%d of 100 first calls failed, and the canary got %d", failed, got)
		}
	})
}
