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
	errNotRegistered    = errors.New("instance is not registered yet")
	errNoCheckResult    = errors.New("waiting for the first result of a health check")
	errSkippedByCallers = errors.New("access rules are enforced, so callers skip instances without mTLS")
)

// AwaitReady blocks until the instance is ready, so that a rolling update can move on to the next
// instance. An instance is ready when it is registered, healthy, reachable under the access rules
// of its service, and not held back by a rollout. Call AwaitReady once, after the server has
// started accepting requests, and signal readiness to systemd or Kubernetes when it returns nil.
//
// With automatic rollouts, an instance is held back while its version is being evaluated as the
// canary, or if its version has been rejected. Such an instance stays registered and receives its
// share of the traffic, but is not ready. A deployment tool that waits for readiness therefore
// stops at the first instance of a bad version. An instance is not held back in the following
// cases:
//
//   - It starts in maintenance.
//   - Its version was rejected, but the baseline has had no healthy instances for
//     [registry.RolloutGracePeriod]. Without this exception, a fleet that runs only the rejected
//     version could never start.
//   - It has been ready before. Later calls to AwaitReady return immediately.
//
// AwaitReady also returns nil if the registry has been down for 5 seconds, because callers may
// still have the instance in their caches. There are two exceptions, in which AwaitReady keeps
// waiting: the instance was already being held back, or it is registered but the client has not
// read the state of its rollout yet. Rejected credentials do not count as an outage.
//
// If onWait is not nil, it is called with the reason why the instance is not ready. This happens
// after each poll, at least every 4 seconds. While a rollout is holding the instance back, the
// reason is a [*HoldError]. onWait runs in the calling goroutine.
//
// AwaitReady keeps waiting even if the version is rejected, because an operator can still promote
// it. It returns an error only if ctx is done or if the registration or the client is closed.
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
		return fmt.Errorf("rollout of version %s has not started yet", own.Version())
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
