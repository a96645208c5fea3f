package client

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client/apiclient"
)

// closeTimeout limits a deregistration with all its retries.
const closeTimeout = 10 * time.Second

// Close stops the heartbeats and deregisters the instance. It retries until ctx ends, for at most
// 10 s. If the outcome of an earlier registration is unknown, Close decides it first, so that the
// instance cannot come back later.
//
// After an error, no heartbeats are sent and the lease expires; Close may be called again. After a
// success, or after [Registration.Drain], it does nothing. Close also works after [Client.Close].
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

// withdraw deregisters an instance whose registration was given up.
// The caller must have locked r; withdraw unlocks it.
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

// decideUncertain retries the register calls with an unknown outcome until they are decided.
// Otherwise a copy that is still in flight could register the instance again after the
// deregistration.
func (r *Registration) decideUncertain(ctx context.Context) error {
	for {
		r.group.mu.Lock()
		// Another target of the same call may have decided it.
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

// sendDeregistration sends the call that deregisters the instance. It always has the same key, so
// it is applied once and always returns the same index.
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

// deregistered ends the registration. The index is 0 if this client has not deregistered the
// instance.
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
