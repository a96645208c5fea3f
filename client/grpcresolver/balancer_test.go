package grpcresolver_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/client/grpcresolver"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

func TestCallsUseAllInstances(t *testing.T) {
	for _, strategy := range []string{"adaptive", "round-robin", "least-connections", "weighted"} {
		t.Run(strategy, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				reg := registry.New()
				servers := startServers(t, reg, "a", "b", "c")
				client := newClient(t, lb.Local(reg), grpcresolver.WithStrategy(strategy))
				waitForServers(t, client, servers...)
				for _, s := range servers {
					s.handle(sleep(time.Millisecond))
				}
				callMany(t, client, 16, 800)
				for _, s := range servers {
					if n := s.calls.Load(); n < 80 {
						t.Errorf("%s got only %d calls, want at least 80", s.id, n)
					}
				}
			})
		})
	}
}

func TestFailingInstanceIsAvoided(t *testing.T) {
	for _, code := range []codes.Code{codes.Unavailable, codes.Internal, codes.Unknown, codes.ResourceExhausted} {
		t.Run(code.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				reg := registry.New()
				servers := startServers(t, reg, "a", "b", "c", "d")
				for _, s := range servers {
					s.handle(sleep(2 * time.Millisecond))
				}
				client := newClient(t, lb.Local(reg))
				waitForServers(t, client, servers...)
				servers[0].handle(fail(code))
				if n := callMany(t, client, 8, 1000); n == 0 || n > 60 {
					t.Errorf("%d of 1,000 calls failed, want 1 to 60", n)
				}
			})
		})
	}
}

func withBreaker(openFor time.Duration) grpcresolver.Option {
	return grpcresolver.WithBalancer(lb.WithBreaker(breaker.Config{ConsecutiveFailures: 3, OpenFor: openFor}))
}

// TestBreakerOpens and stays open while other instances change.
func TestBreakerOpens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := registry.New()
		servers := startServers(t, reg, "a", "b", "c")
		client := newClient(t, lb.Local(reg), grpcresolver.WithStrategy("round-robin"), withBreaker(time.Hour))
		waitForServers(t, client, servers...)
		servers[0].handle(fail(codes.Unavailable))
		if n := callMany(t, client, 1, 100); n != 3 {
			t.Errorf("%d calls failed, want 3", n)
		}
		for n := range 5 {
			servers = append(servers, startServers(t, reg, fmt.Sprint("c", n))...)
			waitForServers(t, client, servers[len(servers)-1])
			if failed := callMany(t, client, 1, 20); failed > 0 {
				t.Errorf("%d calls failed after an instance was added, want 0", failed)
			}
		}
		for _, s := range servers {
			s.handle(hang(t))
		}
		callMany(t, client, 1, 50)
		for _, s := range servers {
			s.handle(succeed)
		}
		if _, err := call(t.Context(), client); err != nil {
			t.Errorf("with all breakers open: %v", err)
		}
	})
}

func TestDefaultBreakerRejectsNothingIfTheInstanceResponds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := registry.New()
		a := startServers(t, reg, "a")[0]
		a.handle(fail(codes.Unavailable))
		client := newClient(t, lb.Local(reg))
		callMany(t, client, 1, 30)
		if got := a.calls.Load(); got != 30 {
			t.Errorf("the broken method got %d calls, want 30", got)
		}
		a.handle(succeed)
		if err := watch(t, client); err != nil {
			t.Errorf("another method: %v", err)
		}
	})
}

// TestErrorsOfRequestsOpenNoBreaker: most calls fail, but not because of the instances.
func TestErrorsOfRequestsOpenNoBreaker(t *testing.T) {
	for name, c := range map[string]struct {
		timeout time.Duration
		handler func(context.Context) error
	}{
		"broken method":  {time.Minute, fail(codes.Internal)},
		"unknown method": {time.Minute, fail(codes.Unimplemented)},
		"short timeout":  {time.Millisecond, sleep(20 * time.Millisecond)},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				reg := registry.New()
				servers := startServers(t, reg, "a", "b")
				client := newClient(t, lb.Local(reg), withBreaker(time.Hour))
				waitForServers(t, client, servers...)
				for range 10 {
					for _, s := range servers {
						s.handle(c.handler)
					}
					for range 10 {
						ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
						if _, err := call(ctx, client); err == nil {
							t.Error("a call succeeded")
						}
						cancel()
					}
					for _, s := range servers {
						s.handle(succeed)
					}
					if _, err := call(t.Context(), client); err != nil {
						t.Fatal(err)
					}
				}
			})
		})
	}
}

func TestBadInstanceGetsFewerCalls(t *testing.T) {
	for _, strategy := range lb.Strategies() {
		t.Run(strategy, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				reg := registry.New()
				servers := startServers(t, reg, "a", "b", "c")
				for _, s := range servers {
					s.handle(sleep(2 * time.Millisecond))
				}
				client := newClient(t, lb.Local(reg), grpcresolver.WithStrategy(strategy))
				waitForServers(t, client, servers...)
				servers[0].handle(fail(codes.Internal))
				if n := callMany(t, client, 8, 600); n > 150 { // Without avoiding it, 200.
					t.Errorf("%d of 600 calls went to the bad instance, want at most 150", n)
				}
			})
		})
	}
}

// watch opens a stream on which the server sends nothing, and returns an error if that fails within some time.
func watch(t *testing.T, client healthpb.HealthClient) error {
	t.Helper()
	stream, err := client.Watch(t.Context(), &healthpb.HealthCheckRequest{})
	if err != nil {
		return err
	}
	failed := make(chan error, 1)
	go func() { _, err := stream.Recv(); failed <- err }()
	select {
	case err := <-failed:
		return err
	case <-time.After(20 * time.Millisecond):
		return nil
	}
}

// TestRecoveredServiceOfStreams: its breaker must close, although no stream has sent anything.
func TestRecoveredServiceOfStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := registry.New()
		a := startServers(t, reg, "a")[0]
		var state atomic.Value
		client := newClient(t, lb.Local(reg), grpcresolver.WithBalancer(lb.WithBreaker(breaker.Config{
			ConsecutiveFailures: 3, OpenFor: 500 * time.Millisecond, ProbesToClose: 2,
			OnStateChange: func(e breaker.Event) { state.Store(e.To) },
		})))
		waitForServers(t, client, a)
		a.handle(fail(codes.Unavailable))
		watchUntil := func(want breaker.State) {
			t.Helper()
			testutil.Eventually(t, 5*time.Second, func() error {
				if err := watch(t, client); state.Load() != want {
					return fmt.Errorf("the breaker is not %s; the last stream got %v", want, err)
				}
				return nil
			})
		}
		watchUntil(breaker.Open)
		a.handle(succeed)
		watchUntil(breaker.Closed)
	})
}

// TestIdleStreamsAreNoLoad: two servers have open streams, and a new one has none.
func TestIdleStreamsAreNoLoad(t *testing.T) {
	for _, strategy := range []string{"adaptive", "least-connections", "rendezvous"} {
		t.Run(strategy, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				reg := registry.New()
				servers := startServers(t, reg, "a", "b")
				client := newClient(t, lb.Local(reg), grpcresolver.WithStrategy(strategy))
				waitForServers(t, client, servers...)
				for range 80 {
					if _, err := client.Watch(t.Context(), &healthpb.HealthCheckRequest{}); err != nil {
						t.Fatal(err)
					}
				}
				servers = append(servers, startServers(t, reg, "c")...)
				waitForServers(t, client, servers...)
				for _, s := range servers {
					s.handle(sleep(2 * time.Millisecond))
				}
				before := servers[2].calls.Load()
				callMany(t, client, 4, 600)
				if n := servers[2].calls.Load() - before; n > 350 {
					t.Errorf("%d of 600 calls went to the new instance, want at most 350", n)
				}
			})
		})
	}
}

func TestWaitForReadyWaitsForBreaker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := registry.New()
		servers := startServers(t, reg, "a", "b")
		client := newClient(t, lb.Local(reg), grpcresolver.WithStrategy("round-robin"),
			withBreaker(300*time.Millisecond))
		waitForServers(t, client, servers...)
		for _, s := range servers {
			s.handle(fail(codes.Unavailable))
		}
		callMany(t, client, 1, 10)
		for _, s := range servers {
			s.handle(succeed)
		}
		var wg sync.WaitGroup
		for range 5 {
			wg.Go(func() {
				if _, err := call(t.Context(), client, grpc.WaitForReady(true)); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
	})
}

// TestHangingInstanceDoesNotBlockAllClients: see grpc-java #12237.
func TestHangingInstanceDoesNotBlockAllClients(t *testing.T) {
	for _, strategy := range []string{"adaptive", "least-connections"} {
		t.Run(strategy, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				reg := registry.New()
				servers := startServers(t, reg, "a", "b", "c")
				client := newClient(t, lb.Local(reg), grpcresolver.WithStrategy(strategy))
				for _, s := range servers {
					s.handle(sleep(time.Millisecond))
				}
				waitForServers(t, client, servers...)
				callMany(t, client, 20, 400) // so that their latencies are known
				const clients = 20
				ctx, stop := context.WithCancel(t.Context())
				var hanging, successful atomic.Int64
				blocked, enough := make(chan struct{}), make(chan struct{})
				servers[0].handle(func(context.Context) error {
					if hanging.Add(1) == clients {
						close(blocked)
					}
					<-ctx.Done()
					return nil
				})
				var wg sync.WaitGroup
				for range clients {
					wg.Go(func() {
						for ctx.Err() == nil {
							if _, err := client.Check(ctx, &healthpb.HealthCheckRequest{}); err == nil &&
								successful.Add(1) == 400 {
								close(enough)
							}
						}
					})
				}
				select {
				case <-enough:
				case <-blocked:
					t.Errorf("all clients hang after %d successful calls", successful.Load())
				}
				stop()
				wg.Wait()
			})
		})
	}
}

const retryConfig = `{"methodConfig":[{"name":[{}],"retryPolicy":{"maxAttempts":3,"initialBackoff":"0.001s",
	"maxBackoff":"0.001s","backoffMultiplier":1,"retryableStatusCodes":["UNAVAILABLE"]}}]}`

func TestLastResortIsNotRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := registry.New()
		server := startServers(t, reg, "a")[0]
		dialing := []grpc.DialOption{grpc.WithChainUnaryInterceptor(grpcresolver.UnaryInterceptor)}
		conn := connect(t, lb.Local(reg), dialing, grpcresolver.WithServiceConfig(retryConfig))
		client := healthpb.NewHealthClient(conn)
		server.handle(fail(codes.Unavailable))
		callMany(t, client, 1, 20)

		server.calls.Store(0)
		_, err := call(t.Context(), client)
		if tries := server.calls.Load(); tries != 1 || status.Convert(err).Message() != "test" {
			t.Errorf("got %v after %d tries, want the error of the server after one", err, tries)
		}
		server.handle(succeed)
		if _, err := call(t.Context(), client); err != nil {
			t.Errorf("after the recovery: %v", err)
		}
	})
}

func TestRetryUsesAnotherInstance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := registry.New()
		servers := startServers(t, reg, "a", "b", "c")
		conn := connect(t, lb.Local(reg), []grpc.DialOption{
			grpc.WithChainUnaryInterceptor(grpcresolver.UnaryInterceptor),
			grpc.WithChainStreamInterceptor(grpcresolver.StreamInterceptor),
		}, grpcresolver.WithStrategy("random"), grpcresolver.WithServiceConfig(retryConfig))
		client := healthpb.NewHealthClient(conn)
		waitForServers(t, client, servers...)
		servers[0].handle(fail(codes.Unavailable))
		servers[1].handle(fail(codes.Unavailable))
		if n := callMany(t, client, 1, 100); n > 0 {
			t.Errorf("%d of 100 calls failed, with three tries and one working instance of three, want 0", n)
		}
		for range 30 {
			stream, err := conn.NewStream(t.Context(), &grpc.StreamDesc{}, healthpb.Health_Check_FullMethodName)
			if err == nil {
				err = stream.SendMsg(&healthpb.HealthCheckRequest{})
			}
			if err == nil {
				err = stream.CloseSend()
			}
			if err == nil {
				err = stream.RecvMsg(&healthpb.HealthCheckResponse{})
			}
			if err != nil {
				t.Fatalf("stream: %v", err)
			}
		}
	})
}

func TestRetryOnTheOnlyInstance(t *testing.T) {
	reg := registry.New()
	a := startServers(t, reg, "a")[0]
	conn := connect(t, lb.Local(reg), []grpc.DialOption{grpc.WithChainUnaryInterceptor(grpcresolver.UnaryInterceptor)},
		grpcresolver.WithServiceConfig(retryConfig))
	client := healthpb.NewHealthClient(conn)
	waitForServers(t, client, a)
	var failed atomic.Bool
	a.handle(func(ctx context.Context) error {
		if failed.CompareAndSwap(false, true) {
			return fail(codes.Unavailable)(ctx)
		}
		return nil
	})
	if _, err := call(t.Context(), client); err != nil || !failed.Load() {
		t.Errorf("got %v, want success after a failure", err)
	}
}

func TestCallsWithTheSameKeyUseOneInstance(t *testing.T) {
	reg := registry.New()
	servers := startServers(t, reg, "a", "b", "c", "d")
	conn := connect(t, lb.Local(reg), []grpc.DialOption{grpc.WithChainUnaryInterceptor(grpcresolver.UnaryInterceptor)},
		grpcresolver.WithStrategy("rendezvous"))
	client := healthpb.NewHealthClient(conn)
	waitForServers(t, client, servers...)
	used := map[string]bool{}
	for _, key := range []string{"ann", "bob", "cem", "dan", "eve", "fay", "gus", "hal"} {
		ctx := grpcresolver.WithKey(t.Context(), key)
		first, err := call(ctx, client)
		if err != nil {
			t.Fatal(err)
		}
		used[first] = true
		for range 10 {
			if again, err := call(ctx, client); err != nil || again != first {
				t.Errorf("%s went to %s and then to %s: %v", key, first, again, err)
			}
		}
	}
	if len(used) < 2 {
		t.Error("all keys use the same instance")
	}
}
