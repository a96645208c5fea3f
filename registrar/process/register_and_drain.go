package process

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/client/lifecycle"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// keeper keeps an application in another process registered. Its background goroutine runs a
// [lifecycle.Keeper], and adds two steps before each registration:
//
//  1. Wait until the application's port is open (watch_port.go), and keep watching it afterward.
//  2. Wait until the instance may be taken over from an earlier process (second_start.go).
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
	life        lifecycle.Keeper[*client.Registration]
	predecessor *predecessor // nil unless the instance was taken from an application that still listened
	isStopping  bool         // the application was asked to stop, and has not resumed
	exposure    error        // the [ErrExposed] for which the run was aborted
}

func newKeeper(c Config) *keeper {
	k := &keeper{Config: c}
	k.life.Config = &k.Config.Config
	k.life.Application = k
	return k
}

// run keeps the instance registered at the current address until ctx ends.
func (k *keeper) run(ctx context.Context) {
	if err := k.CheckAccess(); err != nil {
		k.OnError(err)
	}
	k.life.Run(ctx)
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
			k.Readiness.ReportRunning()
			k.predecessor = nil
			k.life.Leave(ctx)
			k.run(ctx)
		}
	}
}

// Register implements [lifecycle.Application].
func (k *keeper) Register(ctx context.Context) *client.Registration {
	k.predecessor = nil // Its registration may have an old address, so it must not be restored.
	if !k.awaitPort(ctx) {
		return nil
	}
	option, ok := k.awaitTakeover(ctx)
	if !ok {
		return nil
	}
	r, err := k.Client.Register(ctx, k.Instance, option)
	if err != nil {
		k.OnError(err)
	}
	return r
}

// Follow implements [lifecycle.Application].
func (k *keeper) Follow(ctx context.Context, r *client.Registration) {
	if k.WatchPort {
		defer concurrent.Start(ctx, func(ctx context.Context) { k.reportPort(ctx, r) })()
	}
	k.Observe(ctx, r)
	<-ctx.Done()
}

// drain takes the application out of discovery, and waits until its callers know that. The end of
// ctx only shortens the shutdown delay.
func (k *keeper) drain(ctx context.Context) {
	k.stop()
	k.Readiness.ReportStopping()
	wasStopping := k.isStopping
	k.isStopping = true
	if k.life.Registration == nil || wasStopping {
		return
	}
	k.handBackToPredecessor(context.WithoutCancel(ctx))
	k.life.DrainInstance(ctx)
	concurrent.Sleep(ctx, k.ShutdownDelay)
}

// close ends the registration, unless a drain has done that. It records exit, which may be nil,
// unless the application was asked to stop.
func (k *keeper) close(ctx context.Context, exit *registry.Exit) {
	k.stop()
	k.Readiness.ReportStopping()
	if k.isStopping {
		exit = nil
	}
	if k.exposure != nil && k.hasChild {
		exit = &registry.Exit{Status: statusFailed} // The child's own status would only show the SIGTERM.
	}
	if k.life.Registration != nil {
		k.handBackToPredecessor(ctx)
		if err := k.deregister(ctx, exit); err != nil {
			k.OnError(err)
			return
		}
	}
	// A deregistration records the exit, unless the instance never reached the registry.
	wasRegistered := k.life.Registration != nil && k.life.Registration.Status().Index > 0
	if !wasRegistered && !k.life.HasLeft {
		k.reportFailedStart(ctx, exit)
	}
}

func (k *keeper) deregister(ctx context.Context, exit *registry.Exit) error {
	if exit == nil {
		return k.life.Registration.Close(ctx)
	}
	return k.life.Registration.CloseAfterExit(ctx, *exit)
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
