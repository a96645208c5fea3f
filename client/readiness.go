package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// [Registration.AwaitReady] polls, because a watch would make each drain of the service wait for this
// process. It polls quickly at first, so that it adds little to an ordinary start.
const (
	firstReadyInterval = 100 * time.Millisecond
	readyInterval      = time.Second
	readyReadTimeout   = 3 * time.Second
)

var (
	errNotRegistered    = errors.New("the instance is not registered yet")
	errNoCheckResult    = errors.New("a health check has no result yet")
	errSkippedByCallers = errors.New("the access rules are enforced, so callers skip an instance without mutual TLS")
)

// AwaitReady waits until the start of the instance is complete, so that a rolling update may replace the
// next one. Call it once, while the server already accepts requests, and report readiness to systemd or
// Kubernetes when it returns nil. That happens when the instance is registered, healthy, usable under the
// access rules of its service, and not held.
//
// With automatic rollouts, an instance is held while its version is the canary or rejected. It stays
// registered and gets its share of the calls. So a deploy tool that waits for readiness stops at the first
// instance of a bad version. These instances are not held:
//
//   - One that starts in maintenance.
//   - One of a rejected version, after [registry.RolloutGracePeriod] without a healthy baseline instance.
//     Otherwise a fleet that has only this version could not boot.
//   - One that has been ready before. Later calls of AwaitReady return at once.
//
// If the registry is down for 5 s, AwaitReady also returns nil, because callers may still know the instance
// from their caches. But an outage never ends a hold, or the wait of a registered instance whose rollout could
// not be read yet. Wrong credentials are no outage.
//
// Unless onWait is nil, it is called after each poll, at least every 4 s, with the reason why the instance is not
// ready, which is a [*HoldError] during a hold. It runs in the goroutine of the caller.
//
// AwaitReady does not give up on a rejected version, because an operator can still promote it. It returns an error
// only if ctx ends, or if the registration or the client is closed.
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
	facts, err := w.read(ctx, &own)
	isDown := w.outage.Observe(err)
	if err != nil {
		w.hold.readFailed(err)
	} else {
		err = facts.problem(&own)
		w.hold.update(facts, err)
	}

	// The registration may have started a rollout. So an outage completes the start only if the instance has
	// no version, or if a read has shown that it is not held.
	isFree := w.hold.state == notHeld || !hasVersion(&own)
	switch {
	case w.hold.state == held:
		return w.hold.reason
	case isFree && (err == nil || isDown):
		return nil
	case err != nil:
		return err
	default:
		// The instance has left discovery between the reads, or its version was retried during its maintenance.
		return fmt.Errorf("the rollout of version %s has not started yet", own.Version())
	}
}

// checkUnregistered is [readinessWait.check] before the first registration has succeeded.
func (w *readinessWait) checkUnregistered(status Status) error {
	if status.State == Retrying && w.outage.Observe(status.Err) {
		return nil
	}
	if status.Err != nil {
		return fmt.Errorf("%w: %w", errNotRegistered, status.Err)
	}
	return errNotRegistered
}

func hasVersion(i *registry.Instance) bool { return registry.ValidateVersion(i.Version()) == nil }
