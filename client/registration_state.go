package client

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// State is the state of a [Registration].
type State string

// The states. Deregistered and Abandoned are final, and so is Superseded after Close or Drain.
const (
	Registering  State = "registering"  // not acknowledged yet
	Registered   State = "registered"   // acknowledged, and heartbeats succeed
	Retrying     State = "retrying"     // no node accepted the last try; another one follows
	Refused      State = "refused"      // the registry refused the instance; another try follows every 30 s
	Deregistered State = "deregistered" // after Close or Drain
	Abandoned    State = "abandoned"    // the client was closed, so the lease expires

	// Superseded means that a newer process has registered the instance.
	// The client waits until that process is gone.
	Superseded State = "superseded"
)

// Reasons for another registration; see [Status.Reason].
var (
	ErrForgotten = errors.New("the instance was not registered any more")
	ErrReplaced  = errors.New("another document was registered for the instance")
)

// Status describes a [Registration] at one moment.
type Status struct {
	State         State
	Since         time.Time // start of the state
	LastHeartbeat time.Time // last acknowledged heartbeat or registration; zero if none
	Err           error     // of the last try; nil if it succeeded
	Index         uint64    // at which the last registration or the deregistration was committed
	Created       bool      // the last registration created the instance; false if it existed
	Reregistered  int       // how often the client had to register the instance again
	Reason        error     // why it last had to: [ErrForgotten] or [ErrReplaced]
}

// Registration is an instance that the client keeps registered. It is safe for concurrent use.
type Registration struct {
	group *registrations
	name  api.InstanceName

	// writing is a lock for calls that change the instance. Without it, a node could apply a
	// registration and a deregistration in the wrong order.
	writing chan struct{}

	// Guarded by writing.
	successorTTL  time.Duration // of the process that has superseded this one; 0 if unknown
	successorGone time.Time     // since when; zero while it is registered

	// The fields below are guarded by group.mu.

	document registry.Instance // the wanted registration
	version  uint64            // of document
	outdated error             // why document must be registered; nil if it is
	retryAt  time.Time         // a refused document is not registered again before
	stored   registry.Instance // the last response of the registry
	digest   string            // of the last registration; empty before
	loop     *heartbeatLoop    // nil if no heartbeats are sent

	uncertain     []*registerCall // calls with an unknown outcome
	mayExist      bool            // a register call succeeded or has an unknown outcome
	closing       bool            // the instance is to be deregistered
	done          bool            // the instance is deregistered, or another Registration has taken over
	deregisterKey string          // idempotency key of the deregistration

	report        *api.HealthReport // the last report; to change it, also hold writing
	reportPending bool              // the registry does not have the report

	status  Status
	changed chan struct{} // closed when the status changes
}

// Instance returns the instance as stored by the last registration, or as given if there was none.
// The caller may change it.
func (r *Registration) Instance() registry.Instance {
	r.group.mu.Lock()
	defer r.group.mu.Unlock()
	if !r.wasRegistered() {
		return *r.document.Clone()
	}
	return *r.stored.Clone()
}

// Status returns the current status.
func (r *Registration) Status() Status {
	r.group.mu.Lock()
	defer r.group.mu.Unlock()
	return r.status
}

// Changes yields the current status, and the new status after each change, until ctx ends or the
// state is final. A slow consumer misses intermediate changes. Successful heartbeats are not a
// change.
func (r *Registration) Changes(ctx context.Context) iter.Seq[Status] {
	return func(yield func(Status) bool) {
		for {
			r.group.mu.Lock()
			status, changed := r.status, r.changed
			final := status.State == Deregistered || status.State == Abandoned || r.done
			r.group.mu.Unlock()
			if !yield(status) || final {
				return
			}
			if !concurrent.Receive(ctx, changed) {
				return
			}
		}
	}
}

// lock waits until no other call changes the instance.
func (r *Registration) lock(ctx context.Context) error {
	if r.tryLock() {
		return nil
	}
	select {
	case r.writing <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("another call for %s %s is running: %w", r.name.Service, r.name.ID, context.Cause(ctx))
	}
}

func (r *Registration) tryLock() bool {
	select {
	case r.writing <- struct{}{}:
		return true
	default:
		return false
	}
}

func (r *Registration) unlock() { <-r.writing }

// wasRegistered reports whether a registration has succeeded. The caller must hold group.mu.
func (r *Registration) wasRegistered() bool { return r.digest != "" }

// registered records a successful registration. The caller must hold group.mu.
func (r *Registration) registered(t target, result registered) {
	r.mayExist = true
	if t.version < r.version || r.closing {
		return
	}
	if errors.Is(r.outdated, ErrForgotten) || errors.Is(r.outdated, ErrReplaced) {
		r.status.Reregistered++
		r.status.Reason = r.outdated
	}
	r.document = t.document
	r.version = t.version
	r.outdated = nil
	r.stored = result.instance
	r.digest = result.digest
	// The registry drops the report of an earlier process, for example if the lease had expired.
	r.reportPending = r.reportPending || (r.report != nil && result.instance.Reported == registry.Report{})
	r.status.LastHeartbeat = time.Now()
	r.status.Index = result.index
	r.status.Created = result.created
	r.setState(Registered, nil)
	if r.document.Identity {
		concurrent.Notify(r.group.reportSoon)
	}
}

// failed records a failed try. The caller must hold group.mu.
func (r *Registration) failed(err error) {
	switch {
	case r.closing:
	case isRefused(err):
		r.retryAt = time.Now().Add(jitter(refusedRetryDelay))
		r.setState(Refused, err)
	case errors.Is(err, ErrUnauthorized) && !r.wasRegistered(): // The process was probably started with a wrong token.
		r.setState(Refused, err)
	case r.status.State != Superseded:
		r.setState(Retrying, err)
	}
}

// setState changes the state and notifies [Registration.Changes]. The caller must hold group.mu.
func (r *Registration) setState(state State, err error) {
	if r.status.State == Deregistered || (r.status.State == Abandoned && state != Deregistered) {
		return
	}
	previous := r.status.State
	r.status.State = state
	r.status.Err = err
	close(r.changed)
	r.changed = make(chan struct{})
	if previous == state {
		return
	}
	r.status.Since = time.Now()
	attributes := []any{"service", r.name.Service, "id", r.name.ID, "state", state}
	if err != nil {
		r.group.logger.Warn("registration state changed", append(attributes, "error", err)...)
	} else {
		r.group.logger.Info("registration state changed", attributes...)
	}
}
