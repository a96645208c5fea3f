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

// DrainError is returned by [Registration.Drain] when the instance was deregistered but some
// clients may still be using it.
type DrainError struct {
	// Index is the registry index at which the deregistration was committed. It is 0 if another
	// client deregistered the instance or took it over.
	Index uint64

	Confirmed   int      // number of watches that acknowledged the deregistration
	Unconfirmed []string // names of clients that did not acknowledge, and "node:NAME" for unresponsive nodes
	Err         error    // why acknowledgements could not be collected; nil if the drain timed out
}

func (e *DrainError) Error() string {
	if e.Err != nil {
		return "instance was deregistered, but clients may not have seen the change: " + e.Err.Error()
	}
	return fmt.Sprintf("instance deregistered, but %s did not acknowledge the change (acknowledgements received: %d)",
		strings.Join(e.Unconfirmed, ", "), e.Confirmed)
}

// Unwrap returns e.Err.
func (e *DrainError) Unwrap() error { return e.Err }

// Drain takes the instance out of service gracefully. It stops sending heartbeats, deregisters the
// instance, and waits for the clients that are watching the service to acknowledge the change. Once
// Drain succeeds, clients that use this package no longer pick the instance. A client that does not
// use this package must enable acknowledgements on its watch, or Drain will not wait for it.
//
// Earlier calls may still be in flight, so shut the server down gracefully after Drain returns.
//
// Drain gives up when ctx is done or after one minute. If a node fails, Drain fails over to
// another. A [*DrainError] means that the instance was deregistered, but some clients may still be
// using it. After any other error, the instance may still be registered, and Drain or Close may be
// called again.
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
		return &DrainError{Index: response.Index, Err: errors.New("node returned no drain result")}, nil
	default:
		return &DrainError{Index: response.Index, Confirmed: response.Confirmed, Unconfirmed: response.Unconfirmed}, nil
	}
}
