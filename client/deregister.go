package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/internal/backoff"
	"github.com/musterhq/muster/internal/concurrent"
)

// closeTimeout limits a deregistration with all its retries.
const closeTimeout = 10 * time.Second

// Close stops the heartbeats and deregisters the instance. It retries until ctx ends, for at most 10 s. If the
// outcome of an earlier registration is unknown, Close decides it first, so that the instance cannot come back later.
//
// After an error, no heartbeats are sent and the lease expires; Close may be called again. After a success, or after
// [Registration.Drain], it does nothing. Close also works after [Client.Close].
//
// If a newer process has registered the instance, Close leaves it registered and returns nil.
func (r *Registration) Close(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, closeTimeout)
	defer cancel()
	r.stopHeartbeats()
	if err := r.lock(ctx); err != nil {
		return err
	}
	defer r.unlock()
	if err := r.deregister(ctx); err != nil {
		return fmt.Errorf("deregister %s %s: %w", r.name.Service, r.name.ID, err)
	}
	return nil
}

// withdraw deregisters an instance whose registration was given up. The caller must have locked r; withdraw unlocks it.
func (r *Registration) withdraw(ctx context.Context) {
	defer r.unlock()
	ctx, cancel := context.WithTimeout(ctx, closeTimeout)
	defer cancel()
	if err := r.deregister(ctx); err != nil {
		r.group.logger.Warn("could not roll back a registration; its lease expires",
			"service", r.name.Service, "id", r.name.ID, "error", err)
	}
}

// stopHeartbeats stops the heartbeats and all further registrations.
func (r *Registration) stopHeartbeats() {
	r.group.mu.Lock()
	defer r.group.mu.Unlock()
	r.closing = true
	r.group.stopHeartbeats(r)
}

// deregister deregisters the instance. The caller must have locked r, here and below.
func (r *Registration) deregister(ctx context.Context) (err error) {
	if !r.needsDeregistration() {
		return nil
	}
	ctx, end := r.group.tracer.start(ctx, "muster.Deregister", r.name.Service, r.name.ID)
	defer end(&err)
	return r.retryDeregistration(ctx, func() error {
		response, err := r.sendDeregistration(ctx, 0)
		if err != nil && !isNotFound(err) && !isSuperseded(err) {
			return err
		}
		r.deregistered(response.Index)
		return nil
	})
}

// needsDeregistration reports whether the instance may be registered.
func (r *Registration) needsDeregistration() bool {
	r.group.mu.Lock()
	mayExist, done := r.mayExist, r.done
	r.group.mu.Unlock()
	if !mayExist {
		r.deregistered(0)
	}
	return mayExist && !done
}

// retryDeregistration calls deregister until it succeeds or is refused, or ctx ends.
func (r *Registration) retryDeregistration(ctx context.Context, deregister func() error) error {
	return retry(ctx, func() error {
		if err := r.decideUncertain(ctx); err != nil {
			return err
		}
		return deregister()
	})
}

// decideUncertain retries the register calls with an unknown outcome until they are decided. Otherwise a copy that is
// still in flight could register the instance again after the deregistration.
func (r *Registration) decideUncertain(ctx context.Context) error {
	for {
		r.group.mu.Lock()
		// by another target
		r.uncertain = slices.DeleteFunc(r.uncertain, func(rc *registerCall) bool { return rc.decided })
		if len(r.uncertain) == 0 {
			r.group.mu.Unlock()
			return nil
		}
		rc := r.uncertain[0]
		r.group.mu.Unlock()
		if err := r.group.try(ctx, rc); err != nil && !isRefused(err) {
			return err
		}
	}
}

// sendDeregistration sends the call that deregisters the instance. It always has the same key, so it is applied once
// and always returns the same index.
func (r *Registration) sendDeregistration(ctx context.Context, drain time.Duration) (api.DeregisterResponse, error) {
	call := apiclient.DeregisterOwn(r.name.Service, r.name.ID, r.group.id, drain)
	r.group.mu.Lock()
	r.deregisterKey = cmp.Or(r.deregisterKey, call.Key())
	key := r.deregisterKey
	r.group.mu.Unlock()
	response, err := apiclient.Do(ctx, r.group.calls, call.WithKey(key))
	if isSuperseded(err) {
		r.group.mu.Lock()
		defer r.group.mu.Unlock()
		r.superseded()
	}
	return response.Body, err
}

// deregistered ends the registration. The index is 0 if this client has not deregistered the instance.
func (r *Registration) deregistered(index uint64) {
	r.group.mu.Lock()
	defer r.group.mu.Unlock()
	if r.done {
		return
	}
	r.done = true
	// It stays in byName, so that Register does not act as a new process.
	if index == 0 && r.status.State == Superseded {
		r.setState(Superseded, r.status.Err)
		return
	}
	if r.group.byName[r.name] == r {
		delete(r.group.byName, r.name)
	}
	r.status.Index = cmp.Or(index, r.status.Index)
	r.setState(Deregistered, nil)
}

// A node is asked to wait for minDrainWait at first, and twice as long each time.
// So if a node fails, little time is lost.
const (
	minDrainWait = time.Second
	maxDrainWait = 8 * time.Second
	drainPause   = 100 * time.Millisecond
)

// DrainError is returned by [Registration.Drain] if the instance is deregistered, but some clients may still use it.
type DrainError struct {
	// at which the deregistration was committed; 0 if another client deregistered or took over the instance
	Index       uint64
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

// Drain stops the heartbeats, deregisters the instance, and waits until all acknowledging watches of the service have
// seen that. After that, no client of this package chooses the instance. Calls that were sent before may still be
// running, so shut the server down gracefully after Drain.
//
// Drain waits until ctx ends, for at most a minute. If a node fails, it continues with another one. A [*DrainError]
// means that the instance is deregistered, but not all watches have acknowledged it. After any other error, the
// instance may still be registered, and Drain or Close may be called again.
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
			// The last node may be asked after half of the time, and has to respond before the deadline, too.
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
				Index: response.Index, Confirmed: response.Confirmed, Unconfirmed: response.Unconfirmed,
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
