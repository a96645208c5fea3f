package client

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"time"
)

func TestFailedRegisterIsTakenBack(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		f.set(func() {
			f.onApplied = func(r *http.Request, _ string) error {
				if r.Method == http.MethodPut {
					return hang(r.Context())
				}
				return nil
			}
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := c.Register(ctx, payments("p1")); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want %v", err, context.DeadlineExceeded)
		}
		f.set(func() { f.onApplied = nil })
		time.Sleep(closeTimeout)
		if f.has("p1") {
			t.Error("the instance is still registered")
		}
	})
}

// A delayed copy of the registration must not be applied after the deregistration.
func TestDelayedRegistrationIsNotAppliedAfterClose(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		f.set(func() {
			f.onRequest = func(r *http.Request, body string) error {
				if r.Method != http.MethodPut {
					return nil
				}
				f.set(func() { f.onRequest = nil })
				late := r.Clone(context.Background())
				go func() {
					time.Sleep(30 * time.Second)
					f.deliver(late, []byte(body))
				}()
				return hang(r.Context())
			}
		})
		r := mustRegister(t, c, payments("p1"), InBackground())
		time.Sleep(time.Second)
		if err := r.Close(t.Context()); err != nil {
			t.Error(err)
		}
		time.Sleep(time.Minute)
		if f.has("p1") {
			t.Error("the instance was registered again")
		}
	})
}

// Here the earlier registration was given up, could not be rolled back, and was retried.
func TestDelayedEarlierRegistrationIsNotAppliedAfterClose(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		f.set(func() {
			f.onRequest = func(r *http.Request, body string) error {
				if r.Method == http.MethodPut {
					f.set(func() { f.onRequest, f.away = nil, true })
					late := r.Clone(context.Background())
					time.AfterFunc(2*time.Minute, func() { f.deliver(late, []byte(body)) })
				}
				return hang(r.Context())
			}
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := c.Register(ctx, payments("p1")); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want %v", err, context.DeadlineExceeded)
		}
		time.Sleep(2 * closeTimeout)
		f.down(false)
		if err := mustRegister(t, c, payments("p1")).Close(t.Context()); err != nil {
			t.Error(err)
		}
		time.Sleep(2 * time.Minute)
		if f.has("p1") {
			t.Error("the instance was registered again")
		}
	})
}

// Register must not report success, because a closed client sends no heartbeats.
func TestRegisterFailsIfTheClientIsClosedMeanwhile(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		f.set(func() {
			f.onApplied = func(*http.Request, string) error { return c.Close() }
		})
		if _, err := c.Register(t.Context(), payments("p1")); !errors.Is(err, ErrClosed) {
			t.Errorf("got %v, want %v", err, ErrClosed)
		}
	})
}

func TestCloseOfMissingInstanceSucceeds(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		r := mustRegister(t, c, payments("p1"))
		f.remove("payments", "p1")
		if err := r.Close(t.Context()); err != nil || r.Status().State != Deregistered {
			t.Errorf("got %v, %+v, want a deregistered instance", err, r.Status())
		}
	})
}

func TestClientCloseDoesNotDeregister(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		r := mustRegister(t, c, payments("p1"))
		if err := c.Close(); err != nil || !f.has("p1") || r.Status().State != Abandoned {
			t.Errorf("got %v %+v, want an abandoned instance that is still registered", err, r.Status())
		}
		time.Sleep(time.Nanosecond)
		began := time.Now()
		time.Sleep(time.Minute)
		if f.count("", began) > 0 {
			t.Error("it goes on")
		}
		if _, err := c.Register(t.Context(), payments("p2")); !errors.Is(err, ErrClosed) {
			t.Errorf("got %v, want %v", err, ErrClosed)
		}
		if err := r.Close(t.Context()); err != nil || f.has("p1") {
			t.Errorf("got %v, want a deregistered instance", err)
		}
	})
}
