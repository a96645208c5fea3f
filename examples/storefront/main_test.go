package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/clienttest"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

func TestReadmeShowsThisProgram(t *testing.T) {
	readme, err := os.ReadFile("../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	source, err := os.ReadFile("main.go")
	if err != nil {
		t.Fatal(err)
	}
	_, program, _ := strings.Cut(string(source), "\npackage main\n")
	if !strings.Contains(string(readme), "```go\npackage main\n"+program+"```\n") {
		t.Error("the Go program in README.md differs from main.go")
	}
	_, afterImports, _ := strings.Cut(program, "\n)\n\n")
	if lines := strings.Count(afterImports, "\n") + 1; lines > 20 {
		t.Errorf("the program has %d lines with its package clause and without its imports, want at most 20", lines)
	}
}

func TestShutdownDeregistersAndFinishesOpenRequests(t *testing.T) {
	muster := clienttest.NewServer()
	defer muster.Close()
	t.Setenv("MUSTER_ADDR", muster.URL)

	// The orders service shuts the storefront down in the middle of a request, and responds only
	// after the storefront has closed its port.
	storefront := make(chan string, 1)
	orders := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := syscall.Kill(os.Getpid(), syscall.SIGTERM); err != nil {
			t.Error(err)
		}
		awaitClosed(r.Context(), <-storefront)
		fmt.Fprintf(w, "%s: %d instances are registered", r.URL, len(muster.Instances("storefront")))
	}))
	defer orders.Close()
	ordersPort := orders.Listener.Addr().(*net.TCPAddr).Port
	muster.Register(registry.Instance{Service: "orders", Address: "127.0.0.1", Port: ordersPort})

	var running sync.WaitGroup
	running.Go(main)
	var address string
	testutil.Eventually(t, 30*time.Second, func() error {
		instances := muster.Instances("storefront")
		if len(instances) != 1 {
			return fmt.Errorf("%d instances are registered, want 1", len(instances))
		}
		address = fmt.Sprintf("%s:%d", instances[0].Address, instances[0].Port)
		return nil
	})
	storefront <- address

	response, err := http.Get("http://" + address + "/tea")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	const want = "/prices/tea: 0 instances are registered"
	if body, err := io.ReadAll(response.Body); err != nil || string(body) != want {
		t.Errorf("the response is %q, error %v; want %q", body, err, want)
	}
	running.Wait()
}

// awaitClosed returns when a TCP address refuses connections, or when ctx is done.
func awaitClosed(ctx context.Context, address string) {
	for {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err != nil {
			return
		}
		_ = conn.Close()
		time.Sleep(10 * time.Millisecond)
	}
}
