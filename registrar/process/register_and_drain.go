package process

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// keeper keeps one application registered. Its background goroutine takes these steps, and repeats
// all but the first whenever the machine's address changes:
//
//  1. Find the address of the instance ([keeper.awaitAddress]).
//  2. Wait until the application's port is open (watch_port.go).
//  3. Wait until the instance may be taken over from an earlier process (second_start.go).
//  4. Register the instance, and keep watching the port.
//  5. Wait until the instance is healthy and not held by a rollout, and tell the supervisor
//     (readiness.go).
//
// To shut down, call [keeper.drain] if the stop was requested, and then [keeper.close]. After a
// drain, a new goroutine can run [keeper.resume].
type keeper struct {
	Config
	hasChild        bool   // false for [KeepRegistered]
	inheritsSockets bool   // the child has got open sockets from systemd
	stop            func() // cancels the goroutine, and waits for it

	// abort makes [Run] or [KeepRegistered] return. The goroutine calls it with its own context,
	// and it may block until that context ends.
	abort func(context.Context)

	// The goroutine owns the following fields and Instance, until stop has returned.
	outage       apiclient.OutageDetector
	predecessor  *predecessor         // nil unless the instance was taken from an application that still listened
	registration *client.Registration // nil until the instance may be registered
	hasLeft      bool                 // [keeper.leave] has ended an earlier registration
	isStopping   bool                 // the application was asked to stop, and has not resumed
	exposure     error                // the [ErrExposed] for which the run was aborted
}

// run keeps the instance registered at the current address until ctx ends.
func (k *keeper) run(ctx context.Context) {
	if err := k.CheckAccess(); err != nil {
		k.OnError(err)
	}
	if !k.awaitAddress(ctx) {
		return
	}
	for {
		next := k.WatchAddress.RunUntilChange(ctx, k.Instance.Address, k.register)
		if next == "" {
			return
		}
		k.OnError(fmt.Errorf("local address changed from %s to %s", k.Instance.Address, next))
		// This does not wait for the port at the new address, because the application may listen only
		// at the old one.
		k.leave(ctx)
		k.Instance.Address = next
	}
}

// quitGrace is how long an application gets to close its port after SIGQUIT.
const quitGrace = time.Second

// resume is like [keeper.run] for an application that may be stopping. It waits for evidence that
// the application still serves. An open port is none: PHP-FPM keeps it until its last request ends.
func (k *keeper) resume(ctx context.Context) {
	for concurrent.Sleep(ctx, quitGrace) {
		var err error
		if k.WatchPort {
			err = k.probeAccept(ctx)
		}
		if errors.Is(err, errHiddenQueue) {
			k.OnError(fmt.Errorf("the instance stays deregistered after SIGQUIT: %w", err))
			<-ctx.Done()
		}
		if err == nil {
			k.isStopping = false
			k.Readiness.reportRunning()
			k.leave(ctx)
			k.run(ctx)
		}
	}
}

// leave ends the registration, so that another one can follow.
func (k *keeper) leave(ctx context.Context) {
	k.predecessor = nil // Its registration may have an old address, so it must not be restored.
	if k.registration == nil {
		return
	}
	if err := k.registration.Close(ctx); err != nil {
		k.OnError(err) // The heartbeats have stopped, and the client keeps trying.
		return
	}
	k.registration = nil
	k.hasLeft = true
}

// register registers the instance as soon as it can respond, and watches it until ctx ends.
func (k *keeper) register(ctx context.Context) {
	if !k.awaitPort(ctx) {
		return
	}
	option, ok := k.awaitTakeover(ctx)
	if !ok {
		return
	}
	r, err := k.Client.Register(ctx, k.Instance, option)
	if err != nil {
		k.OnError(err)
		return
	}
	k.registration = r

	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() { k.Observe(ctx, r) })
	if k.WatchPort {
		watching.Go(func() { k.reportPort(ctx, r) })
	}
	k.awaitReady(ctx)
}

// awaitAddress returns false if ctx ends before the address of the instance is known.
func (k *keeper) awaitAddress(ctx context.Context) bool {
	return k.retry(ctx, retryTimes{interval: time.Second}, func() error {
		err := k.SetAddress(ctx, &k.Instance)
		if err != nil && k.listensAtAnyAddress(ctx) {
			k.markReadyOnOutage(ctx, err)
		}
		return err
	})
}

// drain takes the application out of discovery, and waits until its callers know that. The end of
// ctx only shortens the shutdown delay.
func (k *keeper) drain(ctx context.Context) {
	k.stop()
	k.Readiness.reportStopping()
	wasStopping := k.isStopping
	k.isStopping = true
	if k.registration == nil || wasStopping {
		return
	}
	draining, cancel := context.WithTimeout(context.WithoutCancel(ctx), k.Drain)
	defer cancel()
	k.handBackToPredecessor(draining)
	if err := k.registration.Drain(draining); err != nil && !errors.Is(err, registry.ErrSuperseded) {
		k.OnError(err)
	}
	concurrent.Sleep(ctx, k.ShutdownDelay)
}

// close ends the registration, unless a drain has done that. It records exit, which may be nil,
// unless the application was asked to stop.
func (k *keeper) close(ctx context.Context, exit *registry.Exit) {
	k.stop()
	k.Readiness.reportStopping()
	if k.isStopping {
		exit = nil
	}
	if k.exposure != nil && k.hasChild {
		exit = &registry.Exit{Status: statusFailed} // The child's own status would only show the SIGTERM.
	}
	if k.registration != nil {
		k.handBackToPredecessor(ctx)
		if err := k.deregister(ctx, exit); err != nil {
			k.OnError(err)
			return
		}
	}
	// A deregistration records the exit, unless the instance never reached the registry.
	wasRegistered := k.registration != nil && k.registration.Status().Index > 0
	if !wasRegistered && !k.hasLeft {
		k.reportFailedStart(ctx, exit)
	}
}

func (k *keeper) deregister(ctx context.Context, exit *registry.Exit) error {
	if exit == nil {
		return k.registration.Close(ctx)
	}
	return k.registration.CloseAfterExit(ctx, *exit)
}

// failedStartTimeout limits how long reporting a failed start may delay the exit, and thus the
// restart by a supervisor.
const failedStartTimeout = 2 * time.Second

// reportFailedStart records the exit of a child that was never registered. It does nothing for nil.
func (k *keeper) reportFailedStart(ctx context.Context, exit *registry.Exit) {
	if exit == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, failedStartTimeout)
	defer cancel()
	err := k.SetAddress(ctx, &k.Instance)
	if err == nil {
		i := k.Instance.Normalize()
		start := api.FailedStart{ID: i.ID, Address: i.Address, Version: i.Version(), Exit: *exit}
		_, err = apiclient.Do(ctx, k.API, apiclient.ReportFailedStart(i.Service, start))
	}
	if err != nil {
		k.OnError(fmt.Errorf("could not record the startup failure in the history: %w", err))
	}
}

// slowStartupThreshold is how long the application may need for a step of its start before the user
// is told.
const slowStartupThreshold = 10 * time.Second

// A step that has failed for slowRetryAfter may never succeed, so it is then retried less often.
const (
	slowRetryAfter    = time.Minute
	slowRetryInterval = time.Second
)

// retryTimes configures [keeper.retry].
type retryTimes struct {
	interval time.Duration // the pause between tries, until slowRetryAfter has passed
	quiet    time.Duration // how long errors are expected, and therefore not reported
}

// retry calls step until it succeeds, and returns false if ctx ends first. Once the quiet time is
// over, the supervisor is told each error, and OnRetry gets the first one.
func (k *keeper) retry(ctx context.Context, r retryTimes, step func() error) bool {
	start := time.Now()
	reported := false
	for err := step(); err != nil; err = step() {
		if time.Since(start) >= r.quiet && ctx.Err() == nil {
			k.Readiness.reportWaiting(err)
			if !reported {
				k.OnRetry(err)
			}
			reported = true
		}
		if time.Since(start) > slowRetryAfter {
			r.interval = slowRetryInterval
		}
		if !concurrent.Sleep(ctx, r.interval) {
			return false
		}
	}
	return ctx.Err() == nil
}
