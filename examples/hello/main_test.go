package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/clienttest"
	"github.com/musterhq/muster/internal/testutil"
)

// The first node is down, and the second has no leader at first.
//
// Slow: the example listens on a real socket, and waits a second before each of its four retries.
func TestHelloRegistersAndDeregisters(t *testing.T) {
	s := clienttest.NewServer()
	defer s.Close()
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: strings.TrimPrefix(s.URL, "http://")})
	var requests atomic.Int32
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if requests.Add(1) == 1 {
			http.Error(w, `{"code": "no_leader"}`, http.StatusServiceUnavailable)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	defer node.Close()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	exited := make(chan error, 1)
	go func() { exited <- run(ctx, "127.0.0.1:0", []string{"http://127.0.0.1:1", node.URL}) }()

	testutil.Eventually(t, 30*time.Second, func() error {
		if n := len(s.Instances("hello")); n != 1 {
			return fmt.Errorf("%d instances are registered, want 1", n)
		}
		return nil
	})
	i := s.Instances("hello")[0]
	address := fmt.Sprintf("%s:%d", i.Address, i.Port)
	response, err := http.Get("http://" + address)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if body, err := io.ReadAll(response.Body); err != nil || string(body) != "Hello from "+address+"\n" {
		t.Errorf("the response is %q, error %v; want a greeting with the address", body, err)
	}
	stop()
	if err := <-exited; err != nil {
		t.Error(err)
	}
	if left := s.Instances("hello"); len(left) > 0 {
		t.Errorf("%v is registered after the exit, want nothing", left)
	}
}

func TestHelloFailsIfItIsRejected(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "invalid instance", http.StatusBadRequest)
	}))
	defer node.Close()
	if err := run(t.Context(), "127.0.0.1:0", []string{node.URL}); err == nil {
		t.Error("there is no error")
	}
}
