// Package remote provides the common code for syncing instances from another registry over HTTP. It
// contains an HTTP client and a loop that decides when to fetch the list of instances.
//
// The loop always fetches the complete list. It watches the other registry only to trigger an early
// fetch. A broken watch can therefore delay an update, but cannot cause an incorrect one.
package remote

import (
	"context"
	"log/slog"
	"time"

	"golang.org/x/time/rate"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registrar"
)

const (
	// The pause after a list is pauseFactor times its duration, from minPause up to
	// [registrar.ListInterval]. So a registry that keeps changing is read about a fifth of the time.
	pauseFactor = 4
	minPause    = 50 * time.Millisecond

	// pollInterval is the time between two lists while the watch is down and lists succeed.
	pollInterval = time.Second

	// watchWarningInterval is how often a watch that keeps failing is logged.
	watchWarningInterval = 10 * time.Minute
)

// Registry is the remote registry, whose instances are copied. One call of List and one of Watch
// may run at the same time.
type Registry interface {
	// List returns all entries, or an error if it can't be sure that it has all of them. Only a
	// [registrar.StaleError] comes with entries.
	List(ctx context.Context) ([]registrar.Entry, error)

	// Watch calls changed once it is watching, and then whenever the list may have changed. It
	// returns when the watch or ctx ends. Changed does not block, and is safe for concurrent use.
	Watch(ctx context.Context, changed func()) error
}

// Follow returns a source that lists a registry after each change, and every
// [registrar.ListInterval]. The source never gives up.
func Follow(from Registry, log *slog.Logger) registrar.Source {
	return func(ctx context.Context, update func([]registrar.Entry, error)) error {
		changes := make(chan struct{}, 1)
		stop := concurrent.Start(ctx, func(ctx context.Context) { keepWatching(ctx, from, changes, log) })
		defer stop()
		keepListing(ctx, from, changes, update)
		return nil
	}
}

func keepListing(ctx context.Context, from Registry, changes <-chan struct{}, update func([]registrar.Entry, error)) {
	var previousTook time.Duration // by the last list that has succeeded
	retries := registrar.NewBackoff()
	for ctx.Err() == nil {
		began := time.Now()
		entries, err := from.List(ctx)
		took := time.Since(began)
		if ctx.Err() != nil {
			return
		}
		update(entries, err)

		// A single slow list does not count: it may have waited for an election.
		pause := pauseFactor * min(took, previousTook)
		pause = min(max(pause, minPause), registrar.ListInterval)
		if err != nil {
			concurrent.Sleep(ctx, max(pause, retries.Next()))
			continue
		}
		retries.Reset()
		previousTook = took
		concurrent.Sleep(ctx, pause)

		select {
		case <-changes:
		case <-time.After(time.Until(began.Add(registrar.ListInterval))):
		case <-ctx.Done():
		}
	}
}

func keepWatching(ctx context.Context, from Registry, changes chan<- struct{}, log *slog.Logger) {
	warning := rate.Sometimes{Interval: watchWarningInterval}
	retries := registrar.NewBackoff()
	for ctx.Err() == nil {
		began := time.Now()
		err := from.Watch(ctx, func() { concurrent.Notify(changes) })
		if err != nil && ctx.Err() == nil {
			warning.Do(func() { log.Warn("failed to watch source, polling every second instead", "error", err) })
		}
		if hasWorked := time.Since(began) > registrar.ListInterval; hasWorked {
			retries.Reset()
		}
		poll(ctx, retries.Next(), changes)
	}
}

// poll asks for a list every pollInterval, for some time.
func poll(ctx context.Context, duration time.Duration, changes chan<- struct{}) {
	for ; duration > 0 && ctx.Err() == nil; duration -= pollInterval {
		concurrent.Notify(changes)
		concurrent.Sleep(ctx, pollInterval)
	}
}
