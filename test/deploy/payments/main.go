// Payments is the application that the tests of the release guide deploy. It knows nothing of Muster.
//
// The file "release" beside the executable has its version and its behavior, such as "2.4 slow". The behaviors are
// good, failing, slow, crashing and exiting. It listens at the port in the variable PORT, or at 8000, and responds
// with its version and an ID of the process.
package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// With a shorter latency, the noise of a busy machine could make a good version look slow.
	latency     = 50 * time.Millisecond
	slowLatency = 6 * latency

	callsUntilCrash = 5
)

type application struct {
	version, behavior, processID string
	calls                        atomic.Int64
	failed                       chan error // ends the process
}

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	release, err := os.ReadFile(filepath.Join(filepath.Dir(os.Args[0]), "release"))
	if err != nil {
		return err
	}
	a := &application{processID: rand.Text(), failed: make(chan error, 1)}
	a.version, a.behavior, _ = strings.Cut(string(release), " ")
	if a.behavior == "exiting" {
		return errors.New("this version exits at its start")
	}

	routes := http.NewServeMux()
	routes.HandleFunc("/health", func(http.ResponseWriter, *http.Request) {})
	routes.Handle("/", a)
	address := ":" + cmp.Or(os.Getenv("PORT"), "8000")
	server := &http.Server{Addr: address, Handler: routes, ReadHeaderTimeout: time.Minute}
	go func() { a.failed <- server.ListenAndServe() }()
	select {
	case err := <-a.failed:
		return err
	case <-ctx.Done():
		return server.Shutdown(context.Background())
	}
}

func (a *application) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	switch {
	case a.behavior == "failing":
		w.WriteHeader(http.StatusInternalServerError)
	case a.behavior == "slow":
		time.Sleep(slowLatency)
	case a.behavior == "crashing" && a.calls.Add(1) == callsUntilCrash:
		a.failed <- errors.New("this version crashes under traffic")
		select {} // The process exits without a response.
	default:
		time.Sleep(latency)
	}
	fmt.Fprintln(w, a.version, a.processID)
}
