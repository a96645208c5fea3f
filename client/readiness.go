package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/client/held"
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
// If onWait is not nil, AwaitReady calls it at least every 6 seconds with the reason for the wait.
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
// A version that is present but invalid, such as an empty one, is held back like a rejected version.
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
// callers may still have the instance in their caches. The registry is down if no node can be
// reached or none has a leader. It is not down if it refuses the instance, for example because it is
// full or because authentication has failed.
//
// An outage must not let a bad instance through, so AwaitReady keeps waiting in these cases:
//
//   - The application's own latest report is that the instance is not healthy.
//   - The instance was already being held back. With [Config.CacheFile], this includes an earlier
//     process of the same version that never became ready.
//   - A node that still serves reads knows the version as the canary or as rejected.
//   - The instance is registered with a version, but the client does not know yet whether a rollout
//     is holding it back.
func (r *Registration) AwaitReady(ctx context.Context, onWait func(reason error)) error {
	ctx, release := r.owner.group.untilClosed(ctx)
	defer release()

	group := r.owner.group
	wait := readinessWait{registration: r, calls: group.calls, logger: group.logger, records: group.holdRecords}
	for start := time.Now(); !r.wasReady.Load(); {
		if r.isClosed() {
			return fmt.Errorf("wait for readiness: %w", errRegistrationClosed)
		}
		reason := wait.check(ctx)
		if reason == nil {
			reason = r.reportedProblem()
		}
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

// reportedProblem returns an error if the application's latest report is not that the instance is
// healthy. The registry may not have that report yet.
func (r *Registration) reportedProblem() error {
	report := r.ownReport.Load()
	if report == nil || report.Status == registry.Healthy {
		return nil
	}
	return fmt.Errorf("reported %s: %q", report.Status, report.Output)
}

// readinessWait is the state of one call of [Registration.AwaitReady].
type readinessWait struct {
	registration *Registration
	calls        *apiclient.Client
	logger       *slog.Logger
	records      held.Records

	outage       apiclient.OutageDetector
	hold         hold
	heldInOutage *HoldError // nil unless an outage before the registration has found a hold

	hasWarnedOfRecord, hasCheckedVersion bool
}

// check returns why the instance is not ready, or nil if it is.
func (w *readinessWait) check(ctx context.Context) error {
	status := w.registration.Status()
	own := w.registration.Instance()
	if status.LastHeartbeat.IsZero() {
		return w.checkUnregistered(ctx, &own, status.Err)
	}
	observed, err := w.read(ctx, &own)
	isDown := w.outage.Observe(err)
	if err != nil {
		w.hold.readFailed(err)
	} else {
		err = observed.problem(&own)
		w.hold.update(observed, err)
		w.recordHold(ctx, &own)
	}

	// The registration may have started a rollout. So an outage ends the wait only if the instance
	// has no version, or if a read has shown that it is not held.
	isKnownNotHeld := w.hold.state == notHeld || !hasVersion(&own)
	switch {
	case w.hold.state == isHeld:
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

// recordHold remembers the result of a successful read for the next process.
func (w *readinessWait) recordHold(ctx context.Context, own *registry.Instance) {
	var err error
	switch {
	case !hasVersion(own):
	case w.hold.state == isHeld:
		err = w.records.Set(own, w.hold.reason.State)
	case w.hold.state == notHeld:
		err = w.records.Set(own, "")
	}
	if err != nil && !w.hasWarnedOfRecord {
		w.hasWarnedOfRecord = true
		w.logger.WarnContext(ctx, "failed to record the hold in the cache directory", "error", err)
	}
}

// checkUnregistered is [readinessWait.check] before the first registration has succeeded. failure is
// the error of its last try, or nil.
func (w *readinessWait) checkUnregistered(ctx context.Context, own *registry.Instance, failure error) error {
	if failure == nil {
		return errNotRegisteredYet
	}
	cause := failure
	if apiclient.IsOutage(failure) {
		// A write can also get no response from a registry that is up, as when a quota closes its
		// connection. A read that needs a leader tells the difference.
		w.outage.Observe(failure) // The outage, if it is one, has begun before that read times out.
		reading, cancel := context.WithTimeout(ctx, readyReadTimeout)
		_, cause = apiclient.Do(reading, w.calls, apiclient.GetInstance(own.Service, own.ID))
		cancel()
	}
	if !w.outage.Observe(cause) {
		return fmt.Errorf("%w: %w", errNotRegisteredYet, failure)
	}
	if w.heldInOutage == nil {
		state := held.DuringOutage(ctx, w.calls, w.records, own)
		if state == "" {
			return nil
		}
		w.heldInOutage = newOutageHoldError(own, state)
	}
	return w.heldInOutage
}

// hasVersion reports whether an instance has a version, which need not be valid.
func hasVersion(i *registry.Instance) bool {
	_, isPresent := i.Metadata["version"]
	return isPresent
}
