package clienttest_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/registry"
)

// Each colon takes three bytes in a URL.
func TestAClientWatchesAThousandServicesWithTheLongestNames(t *testing.T) {
	name := func(n int) string { return fmt.Sprintf("%04d%s", n, strings.Repeat(":", registry.MaxNameBytes-4)) }
	s := newServer(t)
	c := s.Client()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	var started, running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	changed := make(chan struct{})
	for n := range 1000 {
		started.Add(1)
		running.Go(func() {
			start := sync.OnceFunc(started.Done)
			defer start()
			for snapshot, err := range c.Watch(ctx, name(n)) {
				if start(); err != nil {
					t.Errorf("watch %d: %v", n, err)
					cancel()
				} else if len(snapshot.Instances) > 0 {
					close(changed)
				}
			}
		})
	}
	started.Wait()
	for _, err := range c.Watch(ctx, name(1000)) {
		if !errors.Is(err, client.ErrTooManyServices) {
			t.Fatalf("one more watch: %v, want %v", err, client.ErrTooManyServices)
		}
	}
	for _, n := range []int{999, 1000} { // Discover asks a node for the service that does not fit.
		s.Register(registry.Instance{Service: name(n), ID: "i", Address: "127.0.0.1", Port: 80})
		if _, err := c.Discover(ctx, name(n)); err != nil {
			t.Errorf("service %d: %v, want its instance", n, err)
		}
	}
	select {
	case <-changed:
	case <-ctx.Done():
		t.Error("the watch did not yield the new instance")
	}
}
