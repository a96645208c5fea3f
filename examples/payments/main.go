// Command payments is an example service. The shop example calls it by name. You can start and stop
// any number of instances without causing failed calls.
//
//	make build && bin/muster dev            # a registry
//	go run ./examples/payments              # in a second terminal, or in several
//	go run ./examples/shop                  # in a third terminal
//	curl -X POST http://127.0.0.1:8080/buy  # in a fourth terminal
//
// If OTEL_EXPORTER_OTLP_ENDPOINT is set, both services export traces; see docs/guides/traces.md.
package main

import (
	"context"
	"encoding/json"
	"flag"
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
	listen := flag.String("listen", "127.0.0.1:0", "address to listen on; clients must be able to reach it")
	nodes := flag.String("muster", localNodes, "comma-separated URLs of the registry nodes")
	version := flag.String("version", "1", "version of this instance, used for traffic splits and rollouts")
	broken := flag.Bool("broken", false, "fail every charge to demonstrate a rollback")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, *listen, strings.Split(*nodes, ","), *version, *broken)
	stop()
	if err != nil {
		slog.Error("payments failed", "error", err)
		os.Exit(1)
	}
}

// run serves until ctx is done.
func run(ctx context.Context, listen string, nodes []string, version string, broken bool) error {
	stopTraces, err := traces.Export(ctx, "payments")
	if err != nil {
		return err
	}
	defer stopTraces()
	muster, err := client.New(client.Config{Addrs: nodes})
	if err != nil {
		return err
	}
	defer muster.Close()
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", listen)
	if err != nil {
		return err
	}
	address := listener.Addr().(*net.TCPAddr)

	routes := http.NewServeMux()
	routes.HandleFunc("POST /charge", func(w http.ResponseWriter, _ *http.Request) {
		if broken {
			http.Error(w, "this version is broken", http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(map[string]string{"charged_by": address.String()})
	})
	// mesh.Handler propagates the trace context of incoming requests.
	handler := mesh.Handler(routes)
	server := &http.Server{Handler: handler, ReadHeaderTimeout: 5 * time.Second}
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()

	// The client keeps the instance registered until it is drained.
	instance := registry.Instance{
		Service:  "payments",
		Address:  address.IP.String(),
		Port:     address.Port,
		Metadata: map[string]string{"version": version},
	}
	registration, err := muster.Register(ctx, instance)
	if err != nil {
		return err
	}
	slog.Info("payments is listening", "url", "http://"+address.String())
	select {
	case err := <-served:
		return err
	case <-ctx.Done():
	}

	// Drain returns once all clients have stopped sending traffic to this instance.
	drainCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	if err := registration.Drain(drainCtx); err != nil {
		slog.Warn("some clients may still call this instance", "error", err)
	}
	shutdownCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	return server.Shutdown(shutdownCtx)
}
