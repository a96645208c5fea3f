package grpcresolver_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/client/grpcresolver"
	"github.com/musterhq/muster/internal/testutil/sourcetest"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

func checkUnavailable(t *testing.T, client healthpb.HealthClient, texts ...string) {
	t.Helper()
	_, err := call(t.Context(), client)
	if status.Code(err) != codes.Unavailable {
		t.Fatalf("got %v, want the code Unavailable", err)
	}
	for _, text := range texts {
		if !strings.Contains(err.Error(), text) {
			t.Errorf("the error %q does not contain %q", err, text)
		}
	}
}

func TestServiceWithoutHealthyInstancesIsUnavailable(t *testing.T) {
	reg := registry.New()
	client := newClient(t, lb.Local(reg))
	checkUnavailable(t, client, "payments", "not found")
	waiting := make(chan error)
	go func() {
		_, err := call(context.Background(), client, grpc.WaitForReady(true))
		waiting <- err
	}()
	startServers(t, reg, "a")
	if err := <-waiting; err != nil {
		t.Errorf("a call with WaitForReady failed: %v", err)
	}
	if err := reg.ReportHealth("payments", "a", "", registry.Report{Status: registry.Unhealthy}); err != nil {
		t.Fatal(err)
	}
	checkUnavailable(t, newClient(t, lb.Local(reg)), "payments", "1 registered")
}

func TestSourceErrorsKeepTheInstances(t *testing.T) {
	a := startServer(t, "a")
	source, conn, client := connectManually(t)
	down := errors.New("registry is down")
	source.send(down)
	checkUnavailable(t, client, "payments", "failed to resolve", "registry is down")
	source.send(nil, a)
	waitForServers(t, client, a)
	source.send(down)
	if n := callMany(t, client, 1, 20); n > 0 {
		t.Errorf("%d of 20 calls failed after an error of the source, want 0", n)
	}
	source.send(nil) // An empty snapshot does have an effect.
	checkUnavailable(t, client, "not found", "payments")
	if s := conn.GetState(); s != connectivity.TransientFailure {
		t.Errorf("the state of the client is %v", s)
	}
	source.send(nil, a)
	waitForServers(t, client, a)
}

func TestTargetsNameServices(t *testing.T) {
	reg := registry.New()
	s := startServer(t, "a")
	for _, service := range []string{"payments", "team:payments", "payments.eu"} {
		i := s.instance()
		i.Service = service
		if _, err := reg.Register(i); err != nil {
			t.Fatal(err)
		}
	}
	r, err := grpcresolver.New(lb.Local(reg))
	if err != nil {
		t.Fatal(err)
	}
	for _, target := range []string{
		"payments", "payments:8080", "team:payments", "team:payments:8080", "payments.eu:443",
		"payments.service.muster", "Payments.Service.Muster.:443", "team:payments.service.muster",
	} {
		conn, err := grpc.NewClient("muster:///"+target,
			grpc.WithResolvers(r), grpc.WithNoProxy(), inMemory,
			grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		if address, err := call(t.Context(), healthpb.NewHealthClient(conn)); address != s.address {
			t.Errorf("%s went to %q: %v, want %v", target, address, err, s.address)
		}
		_ = conn.Close()
	}
}

func TestTagInTheTargetSelectsInstances(t *testing.T) {
	reg := registry.New()
	startServers(t, reg, "a", "b")
	tagged := startServer(t, "tagged").instance()
	tagged.Tags = []string{"v2.1"}
	if _, err := reg.Register(tagged); err != nil {
		t.Fatal(err)
	}
	dialing := []grpc.DialOption{inMemory}
	client := dialWithOptions(t, "muster:///V2.1.payments.service.muster", lb.Local(reg), dialing)
	for range 20 {
		var got registry.Instance
		if _, err := call(t.Context(), client, grpcresolver.Instance(&got)); err != nil || got.ID != tagged.ID {
			t.Fatalf("got %v from %q, want success from the instance with the tag", err, got.ID)
		}
	}
	checkUnavailable(t, dialWithOptions(t, "muster:///v3.payments.service.muster", lb.Local(reg), dialing), `tag "v3"`)
}

func TestInvalidTargets(t *testing.T) {
	r, err := grpcresolver.New(lb.Local(registry.New()))
	if err != nil {
		t.Fatal(err)
	}
	for _, target := range []string{
		"muster:///", "muster://registry/payment", "muster:///.hidden", "muster:///pay%20ments",
		"muster:///payments?tag=v2",
	} {
		conn, err := grpc.NewClient(target, grpc.WithResolvers(r), inMemory,
			grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err == nil {
			_, err = call(t.Context(), healthpb.NewHealthClient(conn))
			_ = conn.Close()
		}
		if err == nil || !strings.Contains(err.Error(), "must have the form muster:///SERVICE") {
			t.Errorf("%s: %v, want a hint at the form of targets", target, err)
		}
	}
}

func TestInvalidOptions(t *testing.T) {
	source := lb.Local(registry.New())
	for name, o := range map[string]grpcresolver.Option{
		"strategy":       grpcresolver.WithStrategy("best"),
		"balancing":      grpcresolver.WithBalancer(lb.WithFilter("(")),
		"JSON":           grpcresolver.WithServiceConfig("{"),
		"other balancer": grpcresolver.WithServiceConfig(`{"loadBalancingConfig":[{"pick_first":{}}]}`),
	} {
		if _, err := grpcresolver.New(source, o); !errors.Is(err, lb.ErrInvalid) {
			t.Errorf("New, %s: %v, want %v", name, err, lb.ErrInvalid)
		}
	}
}

// dialWithOptions returns a client with DialOptions, followed by more options.
func dialWithOptions(
	t *testing.T, target string, source lb.Source, more []grpc.DialOption, opts ...grpcresolver.Option,
) healthpb.HealthClient {
	t.Helper()
	dialing, err := grpcresolver.DialOptions(source, opts...)
	if err != nil {
		t.Fatal(err)
	}
	dialing = append(dialing, grpc.WithTransportCredentials(insecure.NewCredentials()))
	conn, err := grpc.NewClient(target, append(dialing, more...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return healthpb.NewHealthClient(conn)
}

// TestDialOptionsDoNotChangeOtherTargets: calls use one of the addresses, and have no timeout.
func TestDialOptionsDoNotChangeOtherTargets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := startServer(t, "a"), startServer(t, "b")
		a.handle(func(context.Context) error {
			time.Sleep(2 * time.Second)
			return nil
		})
		other := manual.NewBuilderWithScheme("other")
		other.InitialState(resolver.State{Addresses: []resolver.Address{{Addr: a.address}, {Addr: b.address}}})
		client := dialWithOptions(t, "other:///host", sourcetest.Empty(),
			[]grpc.DialOption{inMemory, grpc.WithResolvers(other)},
			grpcresolver.WithServiceConfig(`{"methodConfig":[{"name":[{}],"timeout":"1s"}]}`))
		for range 10 {
			if address, err := call(t.Context(), client); err != nil || address != a.address {
				t.Fatalf("got %v from %q, want success from %s", err, address, a.address)
			}
		}
	})
}

// TestOnlyOtherTargetsUseTheProxy: Go reads HTTPS_PROXY once.
// No other test causes that, because they have their own dialer.
func TestOnlyOtherTargetsUseTheProxy(t *testing.T) {
	const proxy = "127.0.0.1:1" // refuses connections
	t.Setenv("HTTPS_PROXY", "http://"+proxy)
	t.Setenv("NO_PROXY", "none.invalid")
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	serve(t, "a", listener)
	port := listener.Addr().(*net.TCPAddr).Port
	const host = "0.0.0.0" // reaches the listener, but is not exempt from proxies like 127.0.0.1
	source := sourcetest.Fixed([]registry.Instance{{Address: host, Port: port, Status: registry.Healthy}})
	if _, err := call(t.Context(), dialWithOptions(t, "muster:///payments", source, nil)); err != nil {
		t.Errorf("a service: %v, want success without the proxy", err)
	}
	checkUnavailable(t, dialWithOptions(t, fmt.Sprintf("dns:///%s:%d", host, port), source, nil), proxy)
}

func TestNoCallFailsWhileInstancesChange(t *testing.T) {
	for _, strategy := range []string{"adaptive", "round-robin"} {
		t.Run(strategy, func(t *testing.T) {
			servers := []*server{startServer(t, "0"), startServer(t, "1"), startServer(t, "2")}
			source, _, client := connectManually(t, grpcresolver.WithStrategy(strategy))
			source.send(nil, servers...)
			waitForServers(t, client, servers...)
			var stop atomic.Bool
			var wg sync.WaitGroup
			for range 8 {
				wg.Go(func() {
					for !stop.Load() {
						if _, err := call(t.Context(), client); err != nil {
							t.Error(err)
							return
						}
					}
				})
			}
			for n := range 10 {
				next := startServer(t, fmt.Sprint(n+3))
				source.send(nil, append(servers, next)...)
				waitForServers(t, client, next)
				removed := servers[0]
				servers = append(servers[1:], next)
				source.send(nil, servers...)
				removed.GracefulStop()
			}
			stop.Store(true)
			wg.Wait()
		})
	}
}

func TestRemovedInstanceIsNotChosenAfterConfirmation(t *testing.T) {
	a, b := startServer(t, "a"), startServer(t, "b")
	source, _, client := connectManually(t, grpcresolver.WithStrategy("round-robin"))
	for range 15 {
		source.send(nil, a, b)
		waitForServers(t, client, a, b)
		source.send(nil, a)
		before := b.calls.Load()
		if failed := callMany(t, client, 1, 20); failed > 0 || b.calls.Load() != before {
			t.Fatalf("after the removal, %d calls failed and %d went to the instance, want none", failed,
				b.calls.Load()-before)
		}
	}
}

func TestRunningCallSurvivesRemoval(t *testing.T) {
	a, b := startServer(t, "a"), startServer(t, "b")
	started, finish := make(chan struct{}), make(chan struct{})
	a.handle(func(context.Context) error { close(started); <-finish; return nil })
	source, _, client := connectManually(t)
	source.send(nil, a)
	result := make(chan error)
	go func() {
		_, err := call(context.Background(), client, grpc.WaitForReady(true))
		result <- err
	}()
	<-started
	source.send(nil, b)
	waitForServers(t, client, b)
	close(finish)
	if err := <-result; err != nil {
		t.Error(err)
	}
}

// TestChangesAreUsedSoon: DNS resolvers ask again only when a connection breaks (grpc-go #1663, crossplane #7585).
func TestChangesAreUsedSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := registry.New()
		servers := startServers(t, reg, "a", "b")
		client := newClient(t, lb.Local(reg), grpcresolver.WithStrategy("round-robin"))
		waitForServers(t, client, servers...)
		start := time.Now()
		waitForServers(t, client, startServers(t, reg, "c")...)
		if d := time.Since(start); d > 2*time.Second {
			t.Errorf("a new instance got its first call after %v, want at most %v", d, 2*time.Second)
		}
		if err := reg.Deregister("payments", "a"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(100 * time.Millisecond)
		before := servers[0].calls.Load()
		if failed := callMany(t, client, 1, 100); failed > 0 || servers[0].calls.Load() != before {
			t.Errorf("after the removal, %d calls failed and %d went to the instance, want none", failed,
				servers[0].calls.Load()-before)
		}
	})
}

func TestInstanceWithoutConnectionIsNotChosen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := startServer(t, "a"), startServer(t, "b")
		b.Stop()
		source, _, client := connectManually(t, grpcresolver.WithStrategy("round-robin"))
		source.send(nil, a, b)
		waitForServers(t, client, a)
		start := time.Now()
		for range 50 {
			if _, err := call(t.Context(), client, grpc.WaitForReady(true)); err != nil {
				t.Fatal(err)
			}
		}
		if d := time.Since(start); d > 2*time.Second {
			t.Errorf("50 calls took %v, so some have waited for a connection", d)
		}
	})
}

// TestNewProcessIsConnectedAtOnce: the address of the old process has refused connections for a minute.
func TestNewProcessIsConnectedAtOnce(t *testing.T) {
	for name, change := range map[string]func(*registry.Instance){
		"registration ID": func(i *registry.Instance) { i.RegistrationID = "second" },
		"version":         func(i *registry.Instance) { i.Tags = []string{"v2"} },
		"instance ID":     func(i *registry.Instance) { i.ID = "b" },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				reg := registry.New()
				s := startServers(t, reg, "a")[0]
				var up atomic.Bool
				dialer := grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
					if !up.Load() {
						return nil, errors.New("refused")
					}
					return network.DialContext(ctx, "tcp", address)
				})
				client := dialWithOptions(t, "muster:///payments", lb.Local(reg), []grpc.DialOption{dialer})
				checkUnavailable(t, client, "refused")
				time.Sleep(time.Minute)
				up.Store(true)
				i := s.instance()
				change(&i)
				if _, err := reg.Register(i); err != nil {
					t.Fatal(err)
				}
				synctest.Wait()
				if _, err := call(t.Context(), client); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// newFullClient returns a client with DialOptions that does not accept service configs from resolvers.
func newFullClient(t *testing.T, reg *registry.Registry, opts ...grpcresolver.Option) healthpb.HealthClient {
	t.Helper()
	return dialWithOptions(t, "muster:///payments", lb.Local(reg),
		[]grpc.DialOption{grpc.WithDisableServiceConfig(), inMemory}, opts...)
}

func TestDisabledServiceConfig(t *testing.T) {
	reg := registry.New()
	servers := startServers(t, reg, "a", "b", "c")
	waitForServers(t, newFullClient(t, reg, grpcresolver.WithStrategy("round-robin")), servers...)

	disabled := []grpc.DialOption{grpc.WithDisableServiceConfig()}
	_, err := call(t.Context(), healthpb.NewHealthClient(connect(t, lb.Local(reg), disabled)))
	if hint := "use grpcresolver.DialOptions"; err == nil || !strings.Contains(err.Error(), hint) {
		t.Errorf("got %v, want an error with %q", err, hint)
	}
}

func TestOtherTargetsKeepPickFirst(t *testing.T) {
	if got := fmt.Sprintf("%T", balancer.Get("pick_first")); !strings.Contains(got, "pickfirst.") {
		t.Errorf("the builder of pick_first is %s, want gRPC's own", got)
	}
	i := startServer(t, "a").instance()
	conn, err := grpc.NewClient(fmt.Sprintf("passthrough:///%s:%d", i.Address, i.Port),
		inMemory, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"pick_first": {"shuffleAddressList": true}}]}`))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := call(t.Context(), healthpb.NewHealthClient(conn)); err != nil {
		t.Error(err)
	}
}

func TestServiceConfigWithoutEffectIsRefused(t *testing.T) {
	for _, config := range []string{`null`, `{"loadBalancingPolicy": "round_robin"}`, `{"LoadBalancingConfig": []}`} {
		_, err := grpcresolver.DialOptions(lb.Local(registry.New()), grpcresolver.WithServiceConfig(config))
		if !errors.Is(err, lb.ErrInvalid) {
			t.Errorf("%s: %v, want %v", config, err, lb.ErrInvalid)
		}
	}
}

func TestFilterAndZone(t *testing.T) {
	reg := registry.New()
	for _, id := range []string{"a", "b", "c"} {
		i := startServer(t, id).instance()
		i.Zone = id
		if _, err := reg.Register(i); err != nil {
			t.Fatal(err)
		}
	}
	client := newFullClient(t, reg,
		grpcresolver.WithStrategy("round-robin"), grpcresolver.WithBalancer(lb.WithFilter(`zone != "a"`)))
	check := func(ctx context.Context, want string) {
		t.Helper()
		for range 4 {
			var i registry.Instance
			if _, err := call(ctx, client, grpcresolver.Instance(&i)); err != nil || i.ID != want {
				t.Errorf("got instance %q and %v, want %s", i.ID, err, want)
			}
		}
	}
	check(grpcresolver.WithFilter(t.Context(), `zone == "b"`), "b") // The first call waits for the connection.
	check(grpcresolver.WithFilter(t.Context(), `zone == "c"`), "c")
	check(grpcresolver.WithZone(t.Context(), "b"), "b")
	for filter, want := range map[string]codes.Code{`zone == "a"`: codes.Unavailable, `zone ==`: codes.Internal} {
		if _, err := call(grpcresolver.WithFilter(t.Context(), filter), client); status.Code(err) != want {
			t.Errorf("%s: got %v, want %v", filter, err, want)
		}
	}
	client = newFullClient(t, reg, grpcresolver.WithBalancer(lb.WithFilter(`"v2" in tags`)))
	if _, err := call(t.Context(), client); status.Code(err) != codes.Unavailable {
		t.Errorf("no instance matches the filter of the client: %v", err)
	}
}

type outdatedSource struct {
	lb.Source
}

func (outdatedSource) CacheError(service string) error { return errors.New(service + " is outdated") }

func TestDeadlineCarriesTheErrorOfTheCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := registry.New()
		startServers(t, reg, "a")[0].handle(func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
		client := dialWithOptions(t, "muster:///payments:80", outdatedSource{Source: lb.Local(reg)},
			[]grpc.DialOption{inMemory})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := call(ctx, client); status.Code(err) != codes.DeadlineExceeded ||
			!strings.Contains(err.Error(), "payments is outdated") {
			t.Errorf("got %v, want DeadlineExceeded with the error of the cache", err)
		}
	})
}
