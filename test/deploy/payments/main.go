// The payments command is a sample HTTP server for testing the release guide. It contains no
// Muster-specific code. It listens on $PORT (8000 by default) and responds with its version and a
// random ID that is unique to the process.
//
// The server is configured by a file named "release" in the same directory as the executable. The
// file contains a version and a behavior, such as "2.4 slow". The behavior is one of "good",
// "failing", "slow", "crashing" or "exiting".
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
