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
func (r *Registration) Drain(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, api.MaxDrain)
	defer cancel()
	err := r.closeWith(ctx, func(o *owner) error { return o.traced(ctx, "muster.Drain", o.drain) })
	if _, isDeregistered := errors.AsType[*DrainError](err); err == nil || isDeregistered {
		return err
	}
	return fmt.Errorf("drain %s %s: %w", r.owner.name.Service, r.owner.name.ID, err)
}

// drain is the owner's part of [Registration.Drain]. The context must have a deadline.
func (o *owner) drain(ctx context.Context) error {
	o.wantDocument(nil)
	// After a failed Drain, the owner deregisters the instance without waiting for the watches.
	isUnfinished := o.keys.deregister != ""
	if !o.claim.mayExist && !isUnfinished {
		o.finish()
		return nil
	}

	var result *DrainError // nil until the instance is deregistered
	waits := backoff.New(minDrainWait, maxDrainWait).WithJitter(0)
	for {
		next, err := o.drainOnce(ctx, waits.Next())
		if err != nil && result == nil {
			return err
		}
		knowsLess := err != nil || next.Err != nil
		if knowsLess && result != nil {
			break
		}
		result = next
		if len(result.Unconfirmed) == 0 || !concurrent.Sleep(ctx, drainPause) {
			break
		}
	}
	o.finish()
	if result.Err == nil && len(result.Unconfirmed) == 0 {
		return nil
	}
	return result
}

// drainOnce deregisters the instance, and lets a node wait for the watches for up to a time.
func (o *owner) drainOnce(ctx context.Context, wait time.Duration) (*DrainError, error) {
	deadline, _ := ctx.Deadline()
	var response api.DeregisterResponse
	err := retry(ctx, func(ctx context.Context) (err error) {
		// The last node may be asked after half of the time, and has to respond before the
		// deadline, too.
		limit := max(time.Until(deadline)/3, time.Millisecond)
		response, err = o.sendDeregistration(ctx, min(wait, limit))
		return err
	})
	switch {
	case isNotFound(err), isSuperseded(err):
		return &DrainError{Err: err}, nil
	case err != nil:
		return nil, err
	case response.DrainResult == nil:
		return &DrainError{Index: response.Index, Err: errors.New("the node did not report any watches")}, nil
	default:
		return &DrainError{Index: response.Index, Confirmed: response.Confirmed, Unconfirmed: response.Unconfirmed}, nil
	}
}
