// Command embedded demonstrates the registry, health checks, load balancing and circuit breakers in
// a single process, without a Muster server. It starts three local HTTP servers and balances calls
// across them. It then shows three ways for a server to leave the rotation: an open circuit
// breaker, a manual health report and a failed health check.
//
//	go run ./examples/embedded
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/health"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

func main() {
	if err := run(context.Background(), os.Stdout); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, out io.Writer) error {
	reg := registry.New()
	servers := map[string]*server{}
	defer func() {
		for _, s := range servers {
			s.Close()
		}
	}()
	for _, id := range []string{"p1", "p2", "p3"} {
		s := startServer()
		servers[id] = s
		at := s.Listener.Addr().(*net.TCPAddr)
		instance := registry.Instance{Service: "payments", ID: id, Address: at.IP.String(), Port: at.Port}
		if _, err := reg.Register(instance); err != nil {
			return err
		}
	}

	var checking sync.WaitGroup
	defer checking.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	checker := health.New(reg, time.Second, time.Second)
	checking.Go(func() { _ = checker.Start(ctx) }) // Start fails only if the checker is already running.

	breakers := breaker.Config{ConsecutiveFailures: 2, OpenFor: time.Minute}
	balancer, err := lb.New("round-robin", lb.Local(reg), lb.WithBreaker(breakers))
	if err != nil {
		return err
	}
	defer balancer.Close()

	show := func(situation string) {
		results := map[string]int{}
		for range 6 {
			results[charge(ctx, balancer)]++
		}
		fmt.Fprintf(out, "%s; results of 6 calls:", situation)
		for _, result := range slices.Sorted(maps.Keys(results)) {
			fmt.Fprintf(out, " %s=%d", result, results[result])
		}
		fmt.Fprintln(out)
	}
	show("all instances are healthy")

	servers["p3"].broken.Store(true)
	show("p3 passes its health check, but returns errors")
	show("p3's circuit breaker is open")
	if err := reg.Deregister("payments", "p3"); err != nil {
		return err
	}

	// A reported status stays in effect until the next report, even though p1's health check
	// passes.
	report := registry.Report{Status: registry.Unhealthy, Output: "no database"}
	if err := reg.ReportHealth("payments", "p1", "", report); err != nil {
		return err
	}
	show("p1 is reported as unhealthy")

	if err := reg.ReportHealth("payments", "p1", "", registry.Report{Status: registry.Healthy}); err != nil {
		return err
	}
	show("p1 is reported as healthy")

	servers["p2"].Close()
	for range reg.Watch(ctx, "payments") {
		if p2, _ := reg.Instance("payments", "p2"); p2.Status == registry.Unhealthy {
			break
		}
	}
	show("p2 fails its health check")
	return nil
}

// charge makes one call. It returns the ID of the instance that responded, or a description of the
// failure.
func charge(ctx context.Context, balancer *lb.Balancer) string {
	instance, done, err := balancer.Pick(ctx, "payments")
	if err != nil {
		return err.Error()
	}
	err = post(ctx, "http://"+net.JoinHostPort(instance.Address, strconv.Itoa(instance.Port))+"/charge")
	done(err) // The circuit breaker of the instance counts the error.
	if err != nil {
		return "failed"
	}
	return instance.ID
}

func post(ctx context.Context, url string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, nil)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	return nil
}

// server is an instance of the payments service.
type server struct {
	*httptest.Server
	broken atomic.Bool // whether /charge fails
}

func startServer() *server {
	s := &server{}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /health", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("POST /charge", func(w http.ResponseWriter, _ *http.Request) {
		if s.broken.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	s.Server = httptest.NewServer(mux)
	return s
}
