package grpcresolver_test

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/musterhq/muster/client/grpcresolver"
	"github.com/musterhq/muster/internal/testutil/sourcetest"
	"github.com/musterhq/muster/internal/testutil/traffictest"
	"github.com/musterhq/muster/registry"
)

func TestCallsAreReported(t *testing.T) {
	for _, interceptor := range []bool{false, true} {
		reg := registry.New()
		source := sourcetest.Counting(reg)
		dialing := []grpc.DialOption{}
		if interceptor {
			dialing = append(dialing, grpc.WithChainUnaryInterceptor(grpcresolver.UnaryInterceptor))
		}
		check := func(want string, opts ...grpcresolver.Option) {
			t.Helper()
			_, _ = call(t.Context(), healthpb.NewHealthClient(connect(t, source, dialing, opts...)))
			traffictest.Want(t, source, want)
		}
		check("1 of 1 failed, 1 no_instance")
		server := startServers(t, reg, "a")[0]
		server.handle(fail(codes.NotFound))
		check("0 of 1 failed, 1 4xx")
		server.handle(fail(codes.Internal))
		check("1 of 1 failed, 1 5xx, a: gRPC status INTERNAL")

		server.handle(func(ctx context.Context) error {
			server.handle(succeed)
			return fail(codes.Unavailable)(ctx)
		})
		calls := "1 of 2 failed"
		if interceptor {
			calls = "0 of 1 failed, 1 retries"
		}
		check(calls+", 1 5xx, 1 success, a: gRPC status UNAVAILABLE", grpcresolver.WithServiceConfig(retryConfig))
	}
}

func TestCallThatWaitsInVainIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := registry.New()
		startServers(t, reg, "a")
		source := sourcetest.Counting(reg)
		hang := grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, _ = call(ctx, dialWithOptions(t, "muster:///payments", source, []grpc.DialOption{hang}))
		traffictest.Want(t, source, "1 of 1 failed, 1 no_instance")
	})
}
