package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// [Registration.AwaitReady] polls, because a watch would make each drain of the service wait for
// this process. The interval is a tenth of the time waited so far, within these limits, so that
// polling adds little to an ordinary start. readiness_state.go makes the reads of one poll, and
// hold.go decides whether a rollout holds the instance back.
const (
	firstReadyInterval = 100 * time.Millisecond
	readyInterval      = time.Second
	readyReadTimeout   = 3 * time.Second
)

var (
	errNotRegisteredYet = errors.New("instance is not registered yet")
	errNoCheckResult    = errors.New("waiting for a health check to report its first result")
	errSkippedByCallers = errors.New("service's access rules require mTLS, but the instance does not use it")
)

// AwaitReady blocks until the instance is ready, so that a rolling update can move on to the next
// instance. Call it once, after the server has started accepting requests. When it returns nil,
// signal readiness to systemd or Kubernetes. It returns an error only if ctx is done or if the
// registration or the client is closed. Once AwaitReady has succeeded, later calls return
// immediately.
//
// An instance is ready when all of the following are true:
//
//   - It is registered and healthy.
//   - It accepts mTLS, if its service enforces access rules.
//   - It is not held back by a rollout (see below).
//
// AwaitReady may also return nil during a registry outage (see below).
//
// If onWait is not nil, AwaitReady calls it at least every 4 seconds with the reason for the wait.
// onWait runs in the calling goroutine.
//
// # Rollouts
//
// An automatic rollout evaluates a new version as a canary, and then promotes or rejects it. Until
// the version is promoted, its instances are held back: they stay registered and receive their
// share of the traffic, but are not ready. A rolling update therefore stops at the first instance
// of a bad version. AwaitReady keeps waiting even after a rejection, because an operator can still
// promote the version. While the instance is held back, onWait receives a [*HoldError].
//
// An instance is not held back in the following cases:
//
//   - It starts in maintenance.
//   - Its version was rejected, but the baseline (the established version) has had no healthy
//     instances for [registry.RolloutGracePeriod]. Without this exception, a fleet running only the
//     rejected version could never start.
//
// # Registry outages
//
// If the registry has been down for 5 seconds, AwaitReady stops waiting and returns nil, because
// callers may still have the instance in their caches. An authentication failure does not count as
// an outage.
//
// An outage must not let a bad version through, so AwaitReady keeps waiting in two cases:
//
//   - The instance was already being held back.
//   - The instance is registered with a version, but the client does not know yet whether a rollout
//     is holding it back.
func (r *Registration) AwaitReady(ctx context.Context, onWait func(reason error)) error {
	ctx, release := r.owner.group.untilClosed(ctx)
	defer release()

	wait := readinessWait{registration: r, calls: r.owner.group.calls}
	for start := time.Now(); !r.wasReady.Load(); {
		if r.isClosed() {
			return fmt.Errorf("wait for readiness: %w", errRegistrationClosed)
		}
		reason := wait.check(ctx)
		if reason == nil && ctx.Err() == nil {
			r.wasReady.Store(true)
			break
		}
		if onWait != nil && ctx.Err() == nil {
			onWait(reason)
		}
		interval := min(max(time.Since(start)/10, firstReadyInterval), readyInterval)
		if !concurrent.Sleep(ctx, interval) {
			return fmt.Errorf("wait for readiness: %w", errors.Join(context.Cause(ctx), reason))
		}
	}
	return nil
}

// readinessWait is the state of one call of [Registration.AwaitReady].
type readinessWait struct {
	registration *Registration
	calls        *apiclient.Client
	outage       apiclient.OutageDetector
	hold         hold
}

// check returns why the instance is not ready, or nil if it is.
func (w *readinessWait) check(ctx context.Context) error {
	if status := w.registration.Status(); status.LastHeartbeat.IsZero() {
		return w.checkUnregistered(status)
	}
	own := w.registration.Instance()
	observed, err := w.read(ctx, &own)
	isDown := w.outage.Observe(err)
	if err != nil {
		w.hold.readFailed(err)
	} else {
		err = observed.problem(&own)
		w.hold.update(observed, err)
	}

	// The registration may have started a rollout. So an outage ends the wait only if the instance
	// has no version, or if a read has shown that it is not held.
	isKnownNotHeld := w.hold.state == notHeld || !hasVersion(&own)
	switch {
	case w.hold.state == held:
		return w.hold.reason
	case isKnownNotHeld && (err == nil || isDown):
		return nil
	case err != nil:
		return err
	default:
		// The instance is healthy, but its version has no rollout. Either the instance left
		// discovery between the two reads, or an operator retried the version while it was in
		// maintenance.
		return fmt.Errorf("rollout of version %s has not started yet", own.Version())
	}
}

// checkUnregistered is [readinessWait.check] before the first registration has succeeded.
func (w *readinessWait) checkUnregistered(status Status) error {
	if status.State == Retrying && w.outage.Observe(status.Err) {
		return nil
	}
	if status.Err != nil {
		return fmt.Errorf("%w: %w", errNotRegisteredYet, status.Err)
	}
	return errNotRegisteredYet
}

func hasVersion(i *registry.Instance) bool { return registry.ValidateVersion(i.Version()) == nil }
