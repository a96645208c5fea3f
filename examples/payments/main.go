// Command payments is a service that the example shop calls by name.
// You can start and stop any number of instances; no call fails.
//
//	make build && bin/muster dev            # a registry
//	go run ./examples/payments              # in a second terminal, or in several
//	go run ./examples/shop                  # in a third terminal
//	curl -X POST http://127.0.0.1:8080/buy  # in a fourth terminal
//
// With OTEL_EXPORTER_OTLP_ENDPOINT, both services export their traces; see docs/guides/traces.md.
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

// localNodes are the three nodes of muster dev.
const localNodes = "http://127.0.0.1:7300,http://127.0.0.1:7310,http://127.0.0.1:7320"

func main() {
	listen := flag.String("listen", "127.0.0.1:0", "address to listen on; clients must be able to reach it")
	nodes := flag.String("muster", localNodes, "nodes of the registry")
	version := flag.String("version", "1", "version to register, for splits and rollouts")
	broken := flag.Bool("broken", false, "fail every charge, to try a rollback")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, *listen, strings.Split(*nodes, ","), *version, *broken)
	stop()
	if err != nil {
		slog.Error("payments failed", "error", err)
		os.Exit(1)
	}
}

// run serves until ctx ends.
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
	// The handler continues the traces of callers.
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
	slog.Info("payments serves", "url", "http://"+address.String())
	select {
	case err := <-served:
		return err
	case <-ctx.Done():
	}

	// Drain returns when no client calls this instance any more.
	drainCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	if err := registration.Drain(drainCtx); err != nil {
		slog.Warn("some clients may still call this instance", "error", err)
	}
	shutdownCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	return server.Shutdown(shutdownCtx)
}
