// Package process manages the child of muster run. It starts the child, passes on signals to it,
// and keeps it registered while it can respond ([Run]). It also reaps orphans if this process is
// PID 1.
//
// This package is part of the command line. It is not a stable API.
package process

import (
	"context"
	"errors"
	"os/exec"
	"sync"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

const (
	// The port of the child is tried every startInterval until it is open, and then every
	// portInterval.
	startInterval = 100 * time.Millisecond
	portInterval  = time.Second

	// slowStart is how long the port may stay closed at the start before the user is told.
	slowStart = 10 * time.Second
)

// Config says how [Run] registers the child. All functions are required. Run calls them one at a
// time, from several goroutines, and never after it has returned. A function that gets a context
// must return when the context ends, because Run waits for it before it passes on SIGTERM or
// SIGINT, and before it returns.
type Config struct {
	Client    *client.Client // Run does not close it.
	Instance  registry.Instance
	WatchPort bool          // register only when the port accepts TCP connections, and report when it refuses them
	Drain     time.Duration // longest time that SIGTERM and SIGINT wait for the drain

	// CheckAccess runs first, and must return soon. Its error does not stop the registration.
	CheckAccess func() error

	// SetAddress sets the address of the instance if it is missing.
	// It is retried until it succeeds.
	SetAddress func(context.Context, *registry.Instance) error

	// Observe follows the registration, and must block until the context ends.
	Observe func(context.Context, *client.Registration)

	// OnRetry gets the reason why the address or the port delays the registration.
	OnRetry func(error)

	// OnError gets the error of CheckAccess, or of a registration, drain or deregistration.
	OnError func(error)
}

// Run starts command as a child, passes on signals to it, and keeps it registered until it exits.
// Before it passes on the first SIGTERM or SIGINT, it drains the instance. Neither the end of ctx
// nor a failed registration stops the child.
//
// Run returns an [ExitError] if the child has failed, a [StartError] if it can't start the child,
// and another error if it can't wait. As PID 1, Run reaps all children, so nothing else may wait
// for a child at the same time.
func Run(ctx context.Context, command *exec.Cmd, c Config) error {
	child, err := startChild(command)
	if err != nil {
		return err
	}
	ctx = context.WithoutCancel(ctx) // The child decides what happens after a signal.

	serving, cancel := context.WithCancel(ctx)
	defer cancel()
	result := make(chan *client.Registration, 1)
	go func() { result <- c.keepRegistered(serving) }()
	stopServing := sync.OnceValue(func() *client.Registration {
		cancel()
		return <-result
	})
	drain := sync.OnceFunc(func() {
		r := stopServing()
		if r == nil {
			return
		}
		draining, cancel := context.WithTimeout(ctx, c.Drain)
		defer cancel()
		if err := r.Drain(draining); err != nil && !errors.Is(err, registry.ErrSuperseded) {
			c.OnError(err)
		}
	})

	childErr := child.wait(ctx, drain)
	if r := stopServing(); r != nil {
		if err := r.Close(ctx); err != nil {
			c.OnError(err)
		}
	}
	return childErr
}

// keepRegistered registers the instance as soon as it can respond, and watches it until ctx ends.
// It returns the registration, or nil if there is none.
func (c *Config) keepRegistered(ctx context.Context) *client.Registration {
	if err := c.CheckAccess(); err != nil {
		c.OnError(err)
	}

	setAddress := func() error { return c.SetAddress(ctx, &c.Instance) }
	if !c.retry(ctx, time.Second, 0, setAddress) {
		return nil
	}
	connect := func() error { return tryPort(ctx, &c.Instance) }
	if c.WatchPort && !c.retry(ctx, startInterval, slowStart, connect) {
		return nil
	}

	r, err := c.Client.Register(ctx, c.Instance, client.InBackground())
	if err != nil {
		c.OnError(err)
		return nil
	}
	if c.WatchPort {
		stop := concurrent.Start(ctx, func(ctx context.Context) { reportPort(ctx, r, &c.Instance) })
		defer stop()
	}
	c.Observe(ctx, r)
	return r
}

// retry repeats a step before the registration until it succeeds.
// It reports the first error after the quiet time, and returns false if ctx ends.
func (c *Config) retry(ctx context.Context, interval, quiet time.Duration, step func() error) bool {
	start := time.Now()
	reported := false
	for err := step(); err != nil; err = step() {
		reportIsDue := !reported && time.Since(start) >= quiet
		if reportIsDue && ctx.Err() == nil {
			c.OnRetry(err)
			reported = true
		}
		if !concurrent.Sleep(ctx, interval) {
			return false
		}
	}
	return true
}
