// Command stock is an example gRPC service. The shopper example calls it by name. You can start and
// stop any number of instances without causing failed unary calls.
//
//	make build && bin/muster dev    # a registry
//	go run ./examples/grpc/stock    # in a second terminal, or in several
//	go run ./examples/grpc/shopper  # in a third terminal
//
// For mutual TLS, start the registry with 'bin/muster dev --secure --data-dir data', and set these
// variables in the other terminals:
//
//	export MUSTER_CA_FILE=data/pki/ca.crt MUSTER_TOKEN_FILE=data/pki/dev.token
//
// If OTEL_EXPORTER_OTLP_ENDPOINT is set, both programs export traces; see docs/guides/traces.md.
package main

import (
	"context"
	"flag"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/grpcresolver"
	"github.com/musterhq/muster/examples/grpc/stockpb"
	"github.com/musterhq/muster/examples/traces"
	"github.com/musterhq/muster/registry"
)

// localNodes lists the three nodes that 'muster dev' starts.
const localNodes = "127.0.0.1:7300,127.0.0.1:7310,127.0.0.1:7320"

func main() {
	listen := flag.String("listen", "127.0.0.1:0", "address to listen on; clients must be able to reach it")
	nodes := flag.String("muster", localNodes, "comma-separated addresses of the registry nodes")
	version := flag.String("version", "1", "version of this instance, used for traffic splits and rollouts")
	broken := flag.Bool("broken", false, "fail every reservation to demonstrate a rollback")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, *listen, strings.Split(*nodes, ","), *version, *broken)
	stop()
	if err != nil {
		slog.Error("stock failed", "error", err)
		os.Exit(1)
	}
}

// run serves until ctx is done.
func run(ctx context.Context, listen string, nodes []string, version string, broken bool) error {
	stopTraces, err := traces.Export(ctx, "stock")
	if err != nil {
		return err
	}
	defer stopTraces()
	config := client.Config{Addrs: nodes}
	if os.Getenv("MUSTER_CA_FILE") != "" { // Only a cluster with TLS issues identities.
		config.Identity = "stock"
	}
	muster, err := client.New(config)
	if err != nil {
		return err
	}
	defer muster.Close()
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", listen)
	if err != nil {
		return err
	}

	// ServerOption continues the caller's trace. The server needs no credentials, because Serve
	// terminates mutual TLS.
	server := grpc.NewServer(grpcresolver.ServerOption())
	stockpb.RegisterStockServer(server, &stock{address: listener.Addr().String(), broken: broken})

	// A Watch stream never ends by itself, so a long wait for open calls would only delay the exit.
	instance := registry.Instance{Service: "stock", Metadata: map[string]string{"version": version}}
	return muster.Serve(ctx, instance, listener, server, client.WithShutdownTimeout(3*time.Second))
}

// stock implements the service in stock.proto.
type stock struct {
	stockpb.UnimplementedStockServer

	address  string
	broken   bool
	reserved atomic.Uint64
}

func (s *stock) Reserve(ctx context.Context, request *stockpb.ReserveRequest) (*stockpb.Reservation, error) {
	if s.broken {
		return nil, status.Error(codes.Internal, "this version is broken")
	}
	time.Sleep(10 * time.Millisecond) // A real service would write to its database here.
	s.reserved.Add(uint64(request.GetItems()))
	return &stockpb.Reservation{Instance: s.address, Caller: grpcresolver.CallerOf(ctx)}, nil
}

func (s *stock) Watch(_ *stockpb.WatchRequest, stream grpc.ServerStreamingServer[stockpb.Total]) error {
	for {
		if err := stream.Send(&stockpb.Total{Instance: s.address, Items: s.reserved.Load()}); err != nil {
			return err
		}
		select {
		case <-stream.Context().Done():
			return nil
		case <-time.After(time.Second):
		}
	}
}
