package client

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// State is the state of a [Registration].
type State string

// These are the states of a [Registration]. Deregistered and Abandoned are final. A Superseded
// registration can become active again, unless Close or Drain has been called.
const (
	Registering  State = "registering"  // the registry has not acknowledged the instance yet
	Registered   State = "registered"   // the instance is registered and heartbeats are succeeding
	Retrying     State = "retrying"     // the last request to the registry failed; the client is retrying
	Refused      State = "refused"      // the registry rejected the instance; the client retries every 30 seconds
	Deregistered State = "deregistered" // the instance was removed by Close or Drain
	Abandoned    State = "abandoned"    // the client was closed without deregistering; the lease will expire

	// Superseded means that a newer process has taken over the instance. The client registers the
	// instance again once the newer process has deregistered it or stopped sending heartbeats.
	Superseded State = "superseded"
)

// These errors explain why the client had to re-register an instance; see [Status.Reason].
var (
	// ErrNotRegistered indicates that the instance was missing from the registry.
	ErrNotRegistered = errors.New("instance is no longer registered")

	// ErrOverwritten indicates that the instance in the registry was replaced and no longer matches
	// what this client registered.
	ErrOverwritten = errors.New("instance was overwritten by a different registration")
)

// Status describes a [Registration] at a point in time.
type Status struct {
	State         State
	Since         time.Time // when the current state was entered
	LastHeartbeat time.Time // time of the last acknowledged heartbeat or registration; zero if none
	Err           error     // error from the last request to the registry, or nil if it succeeded
	Index         uint64    // registry index of the last registration or deregistration
	Created       bool      // whether the last registration created the instance rather than updating it
	Reregistered  int       // number of times the client had to re-register the instance
	Reason        error     // cause of the last re-registration: [ErrNotRegistered] or [ErrOverwritten]
}

// Registration represents an instance that the client keeps registered. It is safe for concurrent
// use.
type Registration struct {
	owner     *owner
	wasReady  atomic.Bool                     // see [Registration.AwaitReady]
	ownReport atomic.Pointer[registry.Report] // the latest one about the instance; nil for none

	mu *sync.Mutex // that of [registrations]; guards the following fields

	closed bool // the application has called Close or Drain

	// What the owner has published.
	instance *registry.Instance
	status   Status
	changed  chan struct{} // closed when the status changes; nil once it is final
}

func newRegistration(o *owner) *Registration {
	return &Registration{
		owner:   o,
		mu:      &o.group.mu,
		status:  Status{State: Registering, Since: time.Now()},
		changed: make(chan struct{}),
	}
}

// Instance returns a copy of the instance as it was stored by the last successful registration. If
// no registration has succeeded yet, the copy is based on the instance passed to [Client.Register].
// The caller may modify the result.
func (r *Registration) Instance() registry.Instance {
	r.mu.Lock()
	defer r.mu.Unlock()
	return *r.instance.Clone()
}

// Status returns the current status of the registration.
func (r *Registration) Status() Status {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.status
}

// Changes returns an iterator over status changes, starting with the current status. The iteration
// ends when ctx is done or the registration reaches a final [State]. A slow consumer may miss
// intermediate changes. Successful heartbeats do not count as changes.
func (r *Registration) Changes(ctx context.Context) iter.Seq[Status] {
	return func(yield func(Status) bool) {
		for {
			r.mu.Lock()
			status, changed := r.status, r.changed
			final := changed == nil
			r.mu.Unlock()
			if !yield(status) || final {
				return
			}
			if !concurrent.Receive(ctx, changed) {
				return
			}
		}
	}
}

func (r *Registration) isClosed() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.closed
}

// Only the goroutine of the owner calls the following methods.

// publishRegistration publishes a successful registration. lost is why it was needed, or nil if the
// application has asked for it.
func (r *Registration) publishRegistration(response apiclient.Response[registry.Instance], lost error) {
	r.publish(Registered, nil, func() {
		r.instance = &response.Body
		r.status.LastHeartbeat = time.Now()
		r.status.Index = response.Index
		r.status.Created = response.Created
		if lost != nil {
			r.status.Reregistered++
			r.status.Reason = lost
		}
	})
}

func (r *Registration) publishHeartbeat() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.status.LastHeartbeat = time.Now()
}

func (r *Registration) publishIndex(index uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.status.Index = index
}

func (r *Registration) publishState(state State, err error) { r.publish(state, err, func() {}) }

// publishEnd publishes a final state. A superseded registration stays so after Close or Drain.
func (r *Registration) publishEnd(state State) {
	var err error
	if last := r.Status(); last.State == Superseded && state == Deregistered {
		state = Superseded
		err = last.Err
	}
	r.publish(state, err, func() { r.changed = nil })
}

// publish changes the state, calls alsoChange under the same lock, and wakes [Registration.Changes].
func (r *Registration) publish(state State, err error, alsoChange func()) {
	r.mu.Lock()
	previous := r.status.State
	isNew := state != previous
	if isNew {
		r.status.Since = time.Now()
	}
	r.status.State = state
	r.status.Err = err
	if r.changed != nil {
		close(r.changed)
		r.changed = make(chan struct{})
	}
	alsoChange()
	r.mu.Unlock()
	if !isNew || !r.owner.group.logsStates {
		return
	}

	logger := r.owner.group.logger.With("service", r.owner.name.Service, "id", r.owner.name.ID, "state", state)
	if err != nil {
		logger = logger.With("error", err)
	}
	logger.Log(r.owner.group.ctx, logLevelOf(previous, state), "registration state changed")
}

// logLevelOf returns the level at which a change of the state is logged. Retrying needs no warning:
// the client logs an outage of the registry once, however many instances it has.
func logLevelOf(previous, next State) slog.Level {
	switch {
	case next == Refused || next == Superseded:
		return slog.LevelWarn
	case next == Registered && (previous == Refused || previous == Superseded):
		return slog.LevelInfo
	default:
		return slog.LevelDebug
	}
}
