package grpcresolver_test

import (
	"fmt"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/musterhq/muster/client/grpcresolver"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// benchmarkService runs a benchmark for each size of a service, without and with a tracer provider.
func benchmarkService(b *testing.B, run func(b *testing.B, dial func() *grpc.ClientConn)) {
	for _, traced := range []bool{false, true} {
		for _, instances := range []int{3, 300} {
			b.Run(fmt.Sprintf("traced=%t/instances=%d", traced, instances), func(b *testing.B) {
				var serving []grpc.ServerOption
				if traced {
					installTracer(b)
					serving = append(serving, grpcresolver.ServerOption())
				}
				reg := registry.New()
				for n := range instances {
					s := startServer(b, fmt.Sprint(n), serving...)
					if _, err := reg.Register(s.instance()); err != nil {
						b.Fatal(err)
					}
				}
				dialing, err := grpcresolver.DialOptions(lb.Local(reg))
				if err != nil {
					b.Fatal(err)
				}
				dialing = append(dialing, inMemory, grpc.WithTransportCredentials(insecure.NewCredentials()))
				b.ReportAllocs()
				run(b, func() *grpc.ClientConn {
					conn, err := grpc.NewClient("muster:///payments", dialing...)
					if err != nil {
						b.Fatal(err)
					}
					return conn
				})
			})
		}
	}
}

func check(b *testing.B, conn *grpc.ClientConn) {
	if _, err := healthpb.NewHealthClient(conn).Check(b.Context(), &healthpb.HealthCheckRequest{}); err != nil {
		b.Fatal(err)
	}
}

// BenchmarkUnaryCall measures the client and the server, which are connected in memory.
func BenchmarkUnaryCall(b *testing.B) {
	benchmarkService(b, func(b *testing.B, dial func() *grpc.ClientConn) {
		conn := dial()
		defer conn.Close()
		for range 3000 {
			check(b, conn)
		}
		for b.Loop() {
			check(b, conn)
		}
	})
}

// BenchmarkFirstCall measures the life of a client that makes one call.
func BenchmarkFirstCall(b *testing.B) {
	benchmarkService(b, func(b *testing.B, dial func() *grpc.ClientConn) {
		for b.Loop() {
			conn := dial()
			check(b, conn)
			_ = conn.Close()
		}
	})
}
