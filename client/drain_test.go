package client

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/registry"
)

func TestDrain(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *fakeRegistry, c *Client) {
		f.drained = func(*http.Request) *api.DrainResult { return &api.DrainResult{Confirmed: 3} }
		r := mustRegister(t, c, payments("p1"))
		if err := r.Drain(t.Context()); err != nil || f.has("p1") || r.Status().State != Deregistered {
			t.Errorf("got %v, want a deregistered instance", err)
		}
		if err := r.Close(t.Context()); err != nil || f.count("DELETE", time.Time{}) != 1 {
			t.Errorf("got %v, want no error and no further request", err)
		}
	})
}

func TestDrainErrorNamesUnconfirmedWatches(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *fakeRegistry, c *Client) {
		f.drained = func(r *http.Request) *api.DrainResult {
			wait, _ := time.ParseDuration(r.URL.Query().Get(api.ParamDrain))
			f.mu.Unlock()
			time.Sleep(wait)
			f.mu.Lock()
			return &api.DrainResult{Confirmed: 3, Unconfirmed: []string{"w1", "node:n2"}}
		}
		r := mustRegister(t, c, payments("p1"))
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		began := time.Now()
		err := r.Drain(ctx)
		d, ok := errors.AsType[*DrainError](err)
		if !ok || d.Confirmed != 3 || !slices.Equal(d.Unconfirmed, []string{"w1", "node:n2"}) || d.Index == 0 ||
			f.has("p1") {
			t.Errorf("got %v, want a DrainError with an index and all watches", err)
		}
		if took := time.Since(began); took < 18*time.Second || took > 20*time.Second {
			t.Errorf("given up after %s, want %v to %v", took, 18*time.Second, 20*time.Second)
		}
	})
}

// The response is lost with the first node. The next one must not answer that there is nothing to drain.
func TestDrainContinuesOnAnotherNode(t *testing.T) {
	withRegistry(t, 2, func(t *testing.T, f *fakeRegistry, c *Client) {
		asked := 0
		f.drained = func(*http.Request) *api.DrainResult {
			if asked++; asked < 4 {
				return &api.DrainResult{Unconfirmed: []string{"w1"}}
			}
			return &api.DrainResult{Confirmed: 1}
		}
		died := 0
		f.onApplied = func(r *http.Request, _ string) error {
			if died++; r.Method == http.MethodDelete && died < 6 {
				return errors.New("the connection broke off")
			}
			return nil
		}
		r := mustRegister(t, c, payments("p1"))
		if err := r.Drain(t.Context()); err != nil || asked < 4 {
			t.Errorf("%v after %d, want success after at least 4 requests", err, asked)
		}
		keys := map[string]bool{}
		f.set(func() {
			for _, a := range f.asked {
				if a.path == "DELETE /v1/services/payments/instances/p1" {
					keys[a.key] = true
				}
			}
		})
		if len(keys) != 1 {
			t.Errorf("%d keys for one deregistration, want 1", len(keys))
		}
	})
}

func TestDrainOfMissingInstanceIsAnError(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *fakeRegistry, c *Client) {
		f.drained = func(*http.Request) *api.DrainResult { return &api.DrainResult{} }
		r := mustRegister(t, c, payments("p1"))
		f.forget("p1")
		err := r.Drain(t.Context())
		if d, ok := errors.AsType[*DrainError](err); !ok || !errors.Is(d, registry.ErrInstanceNotFound) {
			t.Errorf("got %v, want a DrainError with ErrInstanceNotFound", err)
		}
	})
}

func TestFailedDrainCanBeRepeated(t *testing.T) {
	withRegistry(t, 2, func(t *testing.T, f *fakeRegistry, c *Client) {
		f.drained = func(*http.Request) *api.DrainResult { return &api.DrainResult{} }
		r := mustRegister(t, c, payments("p1"))
		f.down(true)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		err := r.Drain(ctx)
		if _, ok := errors.AsType[*DrainError](err); ok || err == nil {
			t.Errorf("got %v, want an error other than DrainError", err)
		}
		f.down(false)
		time.Sleep(time.Minute)
		if n := f.count("PUT", time.Time{}); n != 1 {
			t.Errorf("%d registrations, want 1", n)
		}
		if err := r.Drain(t.Context()); err != nil || f.has("p1") {
			t.Errorf("got %v, want a deregistered instance", err)
		}
	})
}
