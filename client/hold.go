package client

import (
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/client/held"
	"github.com/musterhq/muster/registry"
)

// HoldError indicates that an instance is not ready because its version has not passed a canary
// rollout. The version is either still being evaluated or has been rejected. A version that cannot
// be rolled out, such as an empty one, counts as rejected. See
// [Registration.AwaitReady].
type HoldError struct {
	Service string
	Version string
	State   registry.RolloutState // [registry.RolloutRunning] or [registry.RolloutRolledBack]

	// Pending reports whether the instance can still become ready without operator intervention. If
	// so, a process supervisor should keep waiting. Pending is true for a healthy instance in two
	// cases:
	//
	//   - Its version is the canary and is still being evaluated.
	//   - Its version was rejected, but may be needed as a fallback because no accepted version has
	//     a healthy instance. The fallback takes effect after [registry.RolloutGracePeriod].
	//
	// Even in these cases, Pending is false if the rollout probably cannot reach a verdict, as when
	// no sticky user is assigned to the canary. It is also false if the registry rejects the client's
	// credentials, because the client can then no longer follow the rollout.
	Pending bool

	// Elapsed is the time spent evaluating the canary so far, and Duration is the configured length
	// of the rollout. Both are zero unless the instance is healthy and runs the canary version.
	Elapsed, Duration time.Duration

	detail string
}

// Error explains why the instance is not ready. The message omits Elapsed and Duration, so it stays
// the same as long as the reason does.
func (e *HoldError) Error() string { return e.internal().Error() }

// As supports [errors.As]. It is for Muster's own use and may change in any release.
func (e *HoldError) As(target any) bool {
	internal, ok := target.(*held.Error)
	if ok {
		*internal = e.internal()
	}
	return ok
}

func (e *HoldError) internal() held.Error {
	return held.Error{
		Service: e.Service, Version: e.Version, State: e.State,
		Pending: e.Pending, Elapsed: e.Elapsed, Duration: e.Duration, Detail: e.detail,
	}
}

// holdState says whether a rollout holds the instance back, according to the last successful read.
type holdState int

const (
	mayBeHeld holdState = iota // nothing has been read, or the version has no rollout yet
	isHeld                     // the version is the canary, or was rejected
	notHeld                    // the version is accepted, or an exception applies; see [Registration.AwaitReady]
)

// hold decides whether the rollouts of a service hold one instance back. Only a successful read
// changes its state, so an outage of the registry can't release a bad version.
type hold struct {
	state  holdState
	reason *HoldError // of the latest hold; nil if the instance has never been held

	// noBaselineSince is zero unless the version is rejected, and the baseline has no healthy
	// instance.
	noBaselineSince time.Time
}

// update records a successful read. problem is why callers can't use the instance, or nil.
func (h *hold) update(observed readinessState, problem error) {
	r := observed.rollout
	lacksBaseline := r != nil && r.State == registry.RolloutRolledBack && r.BaselineHealthy == 0
	if !lacksBaseline {
		h.noBaselineSince = time.Time{}
	} else if h.noBaselineSince.IsZero() {
		h.noBaselineSince = time.Now()
	}

	isInMaintenance := observed.instance != nil && observed.instance.Maintenance.Enabled
	startsInMaintenance := isInMaintenance && h.reason == nil // Later maintenance does not end a hold.
	isLastResort := lacksBaseline && time.Since(h.noBaselineSince) >= registry.RolloutGracePeriod
	switch {
	case !observed.hasRollouts, startsInMaintenance, isLastResort:
		h.state = notHeld
	case r == nil:
		h.state = mayBeHeld
	case r.State.Accepted():
		h.state = notHeld
	default:
		h.state = isHeld
		h.reason = newHoldError(r, problem)
	}
}

// readFailed records a failed read. An instance that is held stays held, but for a new reason.
func (h *hold) readFailed(err error) {
	h.noBaselineSince = time.Time{} // The baseline may be healthy again.
	if h.state != isHeld {
		return
	}
	reason := *h.reason // The application may still use the previous one.
	switch {
	case apiclient.IsOutage(err):
		reason.detail = outageDetail
	case apiclient.IsCredentialError(err):
		reason.Pending = false
		reason.detail = "failed to read the rollout: " + err.Error()
	default:
		reason.detail = "the registry is refusing requests, so the instance cannot become ready yet"
	}
	h.reason = &reason
}

const outageDetail = "the registry is not responding, so the instance cannot become ready yet"

// newOutageHoldError describes a hold that was found during an outage.
func newOutageHoldError(own *registry.Instance, state registry.RolloutState) *HoldError {
	return &HoldError{
		Service: own.Service,
		Version: own.Version(),
		State:   state,
		Pending: state == registry.RolloutRunning,
		detail:  outageDetail,
	}
}

// newHoldError describes a hold by a rollout that is running or was rolled back. problem is why
// callers can't use the instance, or nil.
func newHoldError(r *api.Rollout, problem error) *HoldError {
	e := &HoldError{Service: r.Service, Version: r.Version, State: r.State, detail: r.Message}
	isRunning := r.Progress != nil
	switch {
	case isRunning && problem != nil:
		// This hold is not pending. The rollout pauses if the baseline fails too, so a supervisor
		// could wait forever for a process that is stuck.
		e.detail = problem.Error()
	case isRunning:
		e.Pending = !r.Progress.NeedsOperator
		e.Elapsed = time.Duration(r.Progress.Elapsed)
		e.Duration = time.Duration(r.Progress.Duration)
		e.detail = r.Warning
	case r.BaselineHealthy == 0 && problem == nil:
		e.Pending = true
		e.detail += "; no accepted version is healthy, so Muster will fall back to this version " +
			"and the instance will become ready within " + registry.RolloutGracePeriod.String()
	}
	return e
}
