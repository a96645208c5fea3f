package grpcresolver_test

import (
	"context"
	"fmt"
	"log"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/musterhq/muster/client/grpcresolver"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// This example calls a gRPC service by name. With a global tracer provider, the client and the
// server record their spans in the same trace.
func Example() {
	listener, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	server := grpc.NewServer(grpcresolver.ServerOption())
	healthpb.RegisterHealthServer(server, health.NewServer())
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()

	reg := registry.New() // In production, use a client.Client as the source instead.
	port := listener.Addr().(*net.TCPAddr).Port
	_, err = reg.Register(registry.Instance{Service: "payments", ID: "p1", Address: "127.0.0.1", Port: port})
	if err != nil {
		log.Fatal(err)
	}

	options, err := grpcresolver.DialOptions(lb.Local(reg))
	if err != nil {
		log.Fatal(err)
	}
	options = append(options, grpc.WithTransportCredentials(insecure.NewCredentials()))
	conn, err := grpc.NewClient("muster:///payments", options...)
	if err != nil {
		log.Fatal(err)
	}
	response, err := healthpb.NewHealthClient(conn).Check(context.Background(), &healthpb.HealthCheckRequest{})
	fmt.Println(response.GetStatus(), err)

	if err := conn.Close(); err != nil {
		log.Fatal(err)
	}
	server.GracefulStop()
	if err := <-served; err != nil {
		log.Fatal(err)
	}
	// Output: SERVING <nil>
}
