// Command shop is an example service that calls the payments service by name. See examples/payments
// for instructions on running the two together.
//
// The shop sends its requests to http://payments, and Muster's HTTP transport routes each request
// to a healthy instance. Once the transport has discovered the instances, requests succeed even if
// the registry goes down.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/examples/traces"
	"github.com/musterhq/muster/registry"
)

// localNodes lists the three nodes that 'muster dev' starts.
const localNodes = "http://127.0.0.1:7300,http://127.0.0.1:7310,http://127.0.0.1:7320"

func main() {
	listen := flag.String("listen", "127.0.0.1:8080", "address to listen on")
	nodes := flag.String("muster", localNodes, "comma-separated URLs of the registry nodes")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, *listen, strings.Split(*nodes, ","))
	stop()
	if err != nil {
		slog.Error("shop failed", "error", err)
		os.Exit(1)
	}
}

// run serves until ctx is done.
func run(ctx context.Context, listen string, nodes []string) error {
	stopTraces, err := traces.Export(ctx, "shop")
	if err != nil {
		return err
	}
	defer stopTraces()
	muster, err := client.New(client.Config{Addrs: nodes})
	if err != nil {
		return err
	}
	defer muster.Close()
	transport := mesh.NewTransport(muster)
	defer transport.Close()
	services := &http.Client{Transport: transport, Timeout: 5 * time.Second}

	routes := http.NewServeMux()
	routes.HandleFunc("POST /buy", func(w http.ResponseWriter, r *http.Request) {
		receipt, err := charge(r.Context(), services)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write(receipt)
	})
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", listen)
	if err != nil {
		return err
	}
	server := &http.Server{Handler: mesh.Handler(routes), ReadHeaderTimeout: 5 * time.Second}
	return muster.Serve(ctx, registry.Instance{Service: "shop"}, listener, server)
}

// charge calls the payments service. The trace context is propagated through ctx.
func charge(ctx context.Context, services *http.Client) (receipt []byte, err error) {
	order := strings.NewReader(`{"cents": 1999}`)
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://payments/charge", order)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := services.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	receipt, err = io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("payments returned %s: %s", response.Status, receipt)
	}
	return receipt, err
}
