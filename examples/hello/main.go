// Command hello is a service that registers itself using plain HTTP requests. The same approach
// works in any language. Go applications should use the client package instead, as the payments
// example does.
//
//	make build && bin/muster dev            # a registry
//	go run ./examples/hello                 # in a second terminal
//	bin/muster discover hello               # in a third terminal
package main

import (
	"context"
	"errors"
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
)

// localNodes lists the three nodes that 'muster dev' starts.
const localNodes = "http://127.0.0.1:7300,http://127.0.0.1:7310,http://127.0.0.1:7320"

func main() {
	listen := flag.String("listen", "127.0.0.1:0", "address to listen on; clients must be able to reach it")
	nodes := flag.String("muster", localNodes, "comma-separated URLs of the registry nodes")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, *listen, strings.Split(*nodes, ","))
	stop()
	if err != nil {
		slog.Error("hello failed", "error", err)
		os.Exit(1)
	}
}

// run serves until ctx is done.
func run(ctx context.Context, listen string, nodes []string) error {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", listen)
	if err != nil {
		return err
	}
	address := listener.Addr().(*net.TCPAddr)
	handler := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, "Hello from %s\n", address)
	})
	server := &http.Server{Handler: handler, ReadHeaderTimeout: 5 * time.Second}
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()

	path := fmt.Sprintf("/v1/services/hello/instances/hello-%d", address.Port)
	instance := fmt.Sprintf(`{"address": %q, "port": %d}`, address.IP, address.Port)
	// If ctx is canceled mid-request, the registration may still succeed, so fall through and
	// deregister below.
	if err := send(ctx, nodes, http.MethodPut, path, instance); err != nil && ctx.Err() == nil {
		return err
	}
	slog.Info("hello is registered", "url", "http://"+address.String())
	select {
	case err := <-served:
		return err
	case <-ctx.Done():
	}

	// Deregister first, so that clients do not call an instance that has stopped.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	return errors.Join(send(ctx, nodes, http.MethodDelete, path, ""), server.Shutdown(ctx))
}

// send tries each node in turn until one accepts or rejects the request. Registration and
// deregistration are idempotent, so retrying is safe.
func send(ctx context.Context, nodes []string, method, path, body string) error {
	for n := 0; ; n++ {
		retry, err := sendTo(ctx, nodes[n%len(nodes)], method, path, body)
		if err == nil || !retry {
			return err
		}
		slog.Warn("request failed, trying the next node", "error", err)
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return err
		}
	}
}

func sendTo(ctx context.Context, node, method, path, body string) (retry bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second) // longer than an election
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, node+path, strings.NewReader(body))
	if err != nil {
		return false, err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return true, err
	}
	defer response.Body.Close()

	status := response.StatusCode
	succeeded := status < http.StatusMultipleChoices
	alreadyGone := method == http.MethodDelete && status == http.StatusNotFound
	if succeeded || alreadyGone {
		return false, nil
	}
	problem, _ := io.ReadAll(response.Body)
	retry = status >= http.StatusInternalServerError || status == http.StatusTooManyRequests
	return retry, fmt.Errorf("%s: %s: %s", node, response.Status, problem)
}
