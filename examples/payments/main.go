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

	routes := http.NewServeMux()
	routes.HandleFunc("POST /charge", func(w http.ResponseWriter, _ *http.Request) {
		if broken {
			http.Error(w, "this version is broken", http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(map[string]string{"charged_by": listener.Addr().String()})
	})
	// mesh.Handler propagates the trace context of incoming requests.
	server := &http.Server{Handler: mesh.Handler(routes), ReadHeaderTimeout: 5 * time.Second}

	// Serve keeps the instance registered. When ctx is done, it waits until all callers have moved to
	// other instances, and then shuts the server down.
	instance := registry.Instance{Service: "payments", Metadata: map[string]string{"version": version}}
	return muster.Serve(ctx, instance, listener, server)
}
