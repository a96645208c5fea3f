package grpcresolver_test

import (
	"context"
	"iter"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/client/grpcresolver"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil/memnet"
	"github.com/musterhq/muster/internal/testutil/sourcetest"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// The servers of all tests listen in memory, so that tests can run in virtual time.
var (
	network  memnet.Network
	inMemory = grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		return network.DialContext(ctx, "tcp", address)
	})
)

// server is an instance of the service payments. It serves gRPC health checks.
type server struct {
	healthpb.UnimplementedHealthServer
	*grpc.Server

	id, address string
	calls       atomic.Int64
	handler     atomic.Pointer[func(context.Context) error] // can be nil
}

func (s *server) Check(ctx context.Context, _ *healthpb.HealthCheckRequest) (*healthpb.HealthCheckResponse, error) {
	s.calls.Add(1)
	if handler := s.handler.Load(); handler != nil {
		if err := (*handler)(ctx); err != nil {
			return nil, err
		}
	}
	return &healthpb.HealthCheckResponse{Status: healthpb.HealthCheckResponse_SERVING}, nil
}

// Watch sends nothing, not even headers, until the client ends the stream.
func (s *server) Watch(_ *healthpb.HealthCheckRequest, stream healthpb.Health_WatchServer) error {
	if handler := s.handler.Load(); handler != nil {
		if err := (*handler)(stream.Context()); err != nil {
			return err
		}
	}
	<-stream.Context().Done()
	return nil
}

func (s *server) handle(handler func(context.Context) error) { s.handler.Store(&handler) }

func succeed(context.Context) error { return nil }

func sleep(d time.Duration) func(context.Context) error {
	return func(ctx context.Context) error { concurrent.Sleep(ctx, d); return ctx.Err() }
}

// hang does not respond until the test ends, not even at the deadline of the call.
func hang(t *testing.T) func(context.Context) error {
	return func(context.Context) error {
		<-t.Context().Done()
		return nil
	}
}

func fail(code codes.Code) func(context.Context) error {
	return func(context.Context) error { return status.Error(code, "test") }
}

func (s *server) instance() registry.Instance {
	at := netip.MustParseAddrPort(s.address)
	return registry.Instance{Service: "payments", ID: s.id, Address: at.Addr().String(), Port: int(at.Port())}
}

// startServer starts an instance that is not registered.
func startServer(t testing.TB, id string, opts ...grpc.ServerOption) *server {
	t.Helper()
	return serve(t, id, network.Listen(), opts...)
}

func serve(t testing.TB, id string, listener net.Listener, opts ...grpc.ServerOption) *server {
	t.Helper()
	s := &server{Server: grpc.NewServer(opts...), id: id, address: listener.Addr().String()}
	healthpb.RegisterHealthServer(s.Server, s)
	var serving sync.WaitGroup
	serving.Go(func() { _ = s.Serve(listener) })
	t.Cleanup(func() { s.Stop(); serving.Wait() })
	return s
}

// startServers starts and registers instances.
func startServers(t testing.TB, reg *registry.Registry, ids ...string) (servers []*server) {
	t.Helper()
	for _, id := range ids {
		s := startServer(t, id)
		if _, err := reg.Register(s.instance()); err != nil {
			t.Fatal(err)
		}
		servers = append(servers, s)
	}
	return servers
}

func connect(t testing.TB, source lb.Source, dialing []grpc.DialOption, opts ...grpcresolver.Option) *grpc.ClientConn {
	t.Helper()
	r, err := grpcresolver.New(source, opts...)
	if err != nil {
		t.Fatal(err)
	}
	dialing = append(dialing, inMemory,
		grpc.WithResolvers(r), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	conn, err := grpc.NewClient("muster:///payments", dialing...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func newClient(t testing.TB, source lb.Source, opts ...grpcresolver.Option) healthpb.HealthClient {
	t.Helper()
	return healthpb.NewHealthClient(connect(t, source, nil, opts...))
}

// call makes one call and returns the address of the instance.
func call(ctx context.Context, client healthpb.HealthClient, opts ...grpc.CallOption) (address string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var p peer.Peer
	_, err = client.Check(ctx, &healthpb.HealthCheckRequest{}, append(opts, grpc.Peer(&p))...)
	if p.Addr != nil {
		address = p.Addr.String()
	}
	return address, err
}

// callMany makes calls in several goroutines and returns how many failed.
func callMany(t testing.TB, client healthpb.HealthClient, goroutines, calls int) int64 {
	t.Helper()
	var remaining, failed atomic.Int64
	remaining.Store(int64(calls))
	var wg sync.WaitGroup
	for range goroutines {
		wg.Go(func() {
			for remaining.Add(-1) >= 0 {
				if _, err := call(t.Context(), client); err != nil {
					failed.Add(1)
				}
			}
		})
	}
	wg.Wait()
	return failed.Load()
}

// waitForServers makes calls until each of the servers has responded, so there is a connection to each.
func waitForServers(t testing.TB, client healthpb.HealthClient, servers ...*server) {
	t.Helper()
	start := time.Now()
	for seen := map[string]bool{}; ; time.Sleep(time.Millisecond) {
		// If the first call to a server was slow, adaptive avoids it until the others are busy.
		// So add load each second.
		addresses := make(chan string, 1<<int(time.Since(start).Seconds()))
		for range cap(addresses) {
			go func() {
				address, _ := call(t.Context(), client, grpc.WaitForReady(true))
				addresses <- address
			}()
		}
		for range cap(addresses) {
			seen[<-addresses] = true
		}
		missing := 0
		for _, s := range servers {
			if !seen[s.address] {
				missing++
			}
		}
		if missing == 0 {
			return
		}
		if time.Since(start) > 10*time.Second {
			t.Fatalf("%d of %d instances got no call within 10 s", missing, len(servers))
		}
	}
}

// manualSource is a source whose snapshots a test sends.
type manualSource struct {
	lb.Source
	events chan sourceEvent
	next   chan struct{}
}

type sourceEvent struct {
	instances []registry.Instance
	err       error
}

func newManualSource() *manualSource {
	return &manualSource{Source: sourcetest.Empty(), events: make(chan sourceEvent), next: make(chan struct{})}
}

// send returns when the next snapshot is asked for, which confirms this one.
func (s *manualSource) send(err error, servers ...*server) {
	var instances []registry.Instance
	for _, server := range servers {
		i := server.instance()
		i.Status = registry.Healthy
		instances = append(instances, i)
	}
	s.events <- sourceEvent{instances, err}
	<-s.next
}

func (s *manualSource) Watch(ctx context.Context, service string) iter.Seq2[registry.Snapshot, error] {
	return func(yield func(registry.Snapshot, error) bool) {
		for {
			select {
			case <-ctx.Done():
				return
			case e := <-s.events:
				if !yield(registry.Snapshot{Service: service, Instances: e.instances}, e.err) {
					return
				}
				select {
				case s.next <- struct{}{}:
				case <-ctx.Done():
					return
				}
			}
		}
	}
}

// connectManually returns a client that has started to watch the source.
func connectManually(
	t *testing.T, opts ...grpcresolver.Option,
) (*manualSource, *grpc.ClientConn, healthpb.HealthClient) {
	t.Helper()
	source := newManualSource()
	conn := connect(t, source, nil, opts...)
	conn.Connect()
	return source, conn, healthpb.NewHealthClient(conn)
}
