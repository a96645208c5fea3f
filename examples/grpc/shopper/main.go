// Command shopper is an example gRPC client that calls the stock service by name. It makes a
// reservation, prints three messages of a stream, and exits. See examples/grpc/stock for
// instructions on running the two together.
package main

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"go.opentelemetry.io/otel"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/grpcresolver"
	"github.com/musterhq/muster/examples/grpc/stockpb"
	"github.com/musterhq/muster/examples/traces"
)

// localNodes lists the three nodes that 'muster dev' starts.
const localNodes = "127.0.0.1:7300,127.0.0.1:7310,127.0.0.1:7320"

func main() {
	nodes := flag.String("muster", localNodes, "comma-separated addresses of the registry nodes")
	flag.Parse()

	if err := run(context.Background(), strings.Split(*nodes, ",")); err != nil {
		slog.Error("shopper failed", "error", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, nodes []string) error {
	stopTraces, err := traces.Export(ctx, "shopper")
	if err != nil {
		return err
	}
	defer stopTraces()
	config := client.Config{Addrs: nodes}
	if os.Getenv("MUSTER_CA_FILE") != "" { // Only a cluster with TLS issues identities.
		config.Identity = "shopper"
	}
	muster, err := client.New(config)
	if err != nil {
		return err
	}
	defer muster.Close()

	options, err := grpcresolver.DialOptions(muster)
	if err != nil {
		return err
	}
	// Muster adds mutual TLS below gRPC if both sides have an identity.
	options = append(options, grpc.WithTransportCredentials(insecure.NewCredentials()))
	conn, err := grpc.NewClient("muster:///stock", options...)
	if err != nil {
		return err
	}
	defer conn.Close()
	return shop(ctx, stockpb.NewStockClient(conn))
}

// shop makes a unary call and reads a stream. Both belong to one trace.
func shop(ctx context.Context, stock stockpb.StockClient) error {
	ctx, span := otel.Tracer("shopper").Start(ctx, "shop")
	defer span.End()
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()

	reservation, err := stock.Reserve(ctx, &stockpb.ReserveRequest{Items: 2})
	if err != nil {
		return err
	}
	fmt.Printf("%s reserved 2 items for the identity %q\n", reservation.GetInstance(), reservation.GetCaller())

	totals, err := stock.Watch(ctx, &stockpb.WatchRequest{})
	if err != nil {
		return err
	}
	for range 3 {
		total, err := totals.Recv()
		if err != nil {
			return err
		}
		fmt.Printf("%s has reserved %d items in total\n", total.GetInstance(), total.GetItems())
	}
	return nil
}
