package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/backoff"
	"github.com/musterhq/muster/internal/concurrent"
)

// A node is asked to wait for minDrainWait at first, and twice as long each time.
// So if a node fails, little time is lost.
const (
	minDrainWait = time.Second
	maxDrainWait = 8 * time.Second
	drainPause   = 100 * time.Millisecond
)

// DrainError is returned by [Registration.Drain] if the instance is deregistered, but some clients
// may still use it.
type DrainError struct {
	// Index is the index at which the deregistration was committed. It is 0 if another client
	// deregistered or took over the instance.
	Index uint64

	Confirmed   int      // number of watches that have acknowledged the deregistration
	Unconfirmed []string // names of the other watches, and "node:NAME" for nodes that did not respond
	Err         error    // why the result is unknown; nil if the time was over
}

func (e *DrainError) Error() string {
	if e.Err != nil {
		return "deregistered, but it is unknown which clients have noticed: " + e.Err.Error()
	}
	return fmt.Sprintf("deregistered, but %s did not acknowledge it (%d others did)",
		strings.Join(e.Unconfirmed, ", "), e.Confirmed)
}

// Unwrap returns Err.
func (e *DrainError) Unwrap() error { return e.Err }

// Drain stops the heartbeats, deregisters the instance, and waits until all acknowledging watches
// of the service have seen that. After that, no client of this package chooses the instance. Calls
// that were sent before may still be running, so shut the server down gracefully after Drain.
//
// Drain waits until ctx ends, for at most a minute. If a node fails, it continues with another one.
// A [*DrainError] means that the instance is deregistered, but not all watches have acknowledged
// it. After any other error, the instance may still be registered, and Drain or Close may be called
// again.
func (r *Registration) Drain(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, api.MaxDrain)
	defer cancel()
	r.stopHeartbeats()
	if err := r.lock(ctx); err != nil {
		return err
	}
	defer r.unlock()
	if !r.needsDeregistration() {
		return nil
	}
	ctx, end := r.group.tracer.start(ctx, "muster.Drain", r.name.Service, r.name.ID)
	defer end(&err)
	var result *DrainError // nil until the instance is deregistered
	waits := backoff.New(minDrainWait, maxDrainWait).WithJitter(0)
	wait := waits.Next()
	deadline, _ := ctx.Deadline()
	err = r.retryDeregistration(ctx, func() error {
		for {
			// The last node may be asked after half of the time, and has to respond before the
			// deadline, too.
			response, err := r.sendDeregistration(ctx, min(wait, max(time.Until(deadline)/3, time.Millisecond)))
			switch {
			case isNotFound(err), isSuperseded(err):
				if result == nil {
					result = &DrainError{Err: err}
				}
				return nil
			case err != nil:
				return err
			case response.DrainResult == nil:
				result = &DrainError{Index: response.Index, Err: errors.New("the node did not report any watches")}
				return nil
			}
			result = &DrainError{
				Index:       response.Index,
				Confirmed:   response.Confirmed,
				Unconfirmed: response.Unconfirmed,
			}
			if len(result.Unconfirmed) == 0 {
				return nil
			}
			if wait = waits.Next(); !concurrent.Sleep(ctx, drainPause) {
				return nil
			}
		}
	})
	if result == nil {
		return fmt.Errorf("drain %s %s: %w", r.name.Service, r.name.ID, err)
	}
	r.deregistered(result.Index)
	if result.Err == nil && len(result.Unconfirmed) == 0 {
		return nil
	}
	return result
}
