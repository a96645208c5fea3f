package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/pause"
	"github.com/musterhq/muster/registry"
)

const (
	closeTimeout = 10 * time.Second // limit for [Registration.Close]

	// deregisterTimeout is how long one node may take for a deregistration, without the drain.
	deregisterTimeout = 3 * time.Second

	// A node is asked to wait for minDrainWait at first, and twice as long each time. So if a node fails, little time
	// is lost.
	minDrainWait = time.Second
	maxDrainWait = 8 * time.Second

	// drainReserve is the time that the answer to a drain may take after the wait.
	drainReserve = 500 * time.Millisecond
)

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
		r.group.logger.Warn("could not take back a registration; its lease expires",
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
func (r *Registration) deregister(ctx context.Context) error {
	if !r.needsDeregistration() {
		return nil
	}
	return r.retryDeregistration(ctx, func() error {
		answer, err := r.sendDeregistration(ctx, 0)
		if err != nil && !isNotFound(err) && !isSuperseded(err) {
			return err
		}
		r.deregistered(answer.Index)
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

// decideUncertain repeats the attempts with an unknown outcome until they are decided. Otherwise a copy that is still
// on its way could register the instance again after the deregistration.
func (r *Registration) decideUncertain(ctx context.Context) error {
	for {
		var a *attempt
		r.group.mu.Lock()
		for len(r.uncertain) > 0 && a == nil {
			if r.uncertain[0].decided { // by another target
				r.uncertain = r.uncertain[1:]
				continue
			}
			a = r.uncertain[0]
		}
		r.group.mu.Unlock()
		if a == nil {
			return nil
		}
		if err := r.group.try(ctx, a, deregisterTimeout); err != nil && !isRefused(err) {
			return err
		}
	}
}

// sendDeregistration sends the call that deregisters the instance. It always has the same key, so it is applied once
// and always answered with the same index.
func (r *Registration) sendDeregistration(ctx context.Context, drain time.Duration) (api.DeregisterResponse, error) {
	call := api.DeregisterOwn(r.name.Service, r.name.ID, r.group.id, drain).WithTimeout(drain + deregisterTimeout)
	r.group.mu.Lock()
	r.deregisterKey = cmp.Or(r.deregisterKey, call.Key())
	key, state := r.deregisterKey, r.status.State
	r.group.mu.Unlock()
	if state == Superseded {
		return api.DeregisterResponse{}, registry.ErrSuperseded
	}
	answer, err := api.Do(ctx, r.group.calls, call.WithKey(key))
	if isSuperseded(err) {
		r.group.mu.Lock()
		defer r.group.mu.Unlock()
		r.superseded()
	}
	return answer.Body, err
}

// deregistered records that the instance is deregistered.
func (r *Registration) deregistered(index uint64) {
	r.group.mu.Lock()
	defer r.group.mu.Unlock()
	if r.done {
		return
	}
	r.done = true
	if r.group.byName[r.name] == r && r.status.State != Superseded { // A superseded instance must not be registered again.
		delete(r.group.byName, r.name)
	}
	r.status.Index = cmp.Or(index, r.status.Index)
	r.setState(Deregistered, nil)
}

// DrainError is returned by [Registration.Drain] if the instance is deregistered, but some clients may still use it.
type DrainError struct {
	Index       uint64   // at which the deregistration was committed; 0 if another client deregistered or took over the instance
	Confirmed   int      // number of watches that have acknowledged the deregistration
	Unconfirmed []string // names of the other watches, and "node:LABEL" for nodes that did not answer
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
func (r *Registration) Drain(ctx context.Context) error {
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
	var result *DrainError // nil until the instance is deregistered
	wait := minDrainWait
	err := r.retryDeregistration(ctx, func() error {
		for {
			answer, err := r.drainFor(ctx, wait)
			switch {
			case isNotFound(err), isSuperseded(err):
				if result == nil {
					result = &DrainError{Err: err}
				}
				return nil
			case err != nil:
				return err
			case answer.DrainResult == nil:
				result = &DrainError{Index: answer.Index, Err: errors.New("the node did not report any watches")}
				return nil
			}
			result = &DrainError{Index: answer.Index, Confirmed: answer.Confirmed, Unconfirmed: answer.Unconfirmed}
			if len(result.Unconfirmed) == 0 {
				return nil
			}
			if wait = min(2*wait, maxDrainWait); !pause.For(ctx, minBackoff) {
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

// drainFor deregisters the instance and makes a node wait for acknowledgements, but not longer than until the
// deadline of ctx. If the instance is deregistered already, the node only waits.
func (r *Registration) drainFor(ctx context.Context, wait time.Duration) (api.DeregisterResponse, error) {
	if deadline, ok := ctx.Deadline(); ok {
		left := time.Until(deadline)
		wait = min(wait, max(left-drainReserve, left/2, time.Millisecond))
	}
	return r.sendDeregistration(ctx, wait)
}
