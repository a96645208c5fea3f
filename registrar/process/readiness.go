package process

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/concurrent"
)

// awaitReady completes the start when the registration is ready. A rolling restart then stops the next instance.
func (k *keeper) awaitReady(ctx context.Context) {
	if k.Readiness.hasStarted() {
		return // A process that was ready once is never held.
	}
	if k.Readiness.wasHeld() {
		// The address has changed during a hold. Without a registration, AwaitReady would end it in an outage.
		for !k.isRegistered() && concurrent.Sleep(ctx, startInterval) {
		}
	}
	start := time.Now()
	isLogged := false
	err := k.registration.AwaitReady(ctx, func(reason error) {
		k.Readiness.reportWaiting(reason)

		// The reporter logs a hold, and Observe a registration that fails.
		_, isHeld := errors.AsType[*client.HoldError](reason)
		isLoggedElsewhere := isHeld || !k.isRegistered()
		isDue := !isLogged && time.Since(start) >= slowStartupThreshold
		if isDue && !isLoggedElsewhere {
			isLogged = true
			k.OnError(fmt.Errorf("not ready for traffic yet: %w; see 'muster why %s'", reason, k.Instance.Service))
		}
	})
	if err == nil {
		k.Readiness.reportStarted()
	}
}

// isRegistered reports whether the current registration has succeeded at least once.
func (k *keeper) isRegistered() bool { return !k.registration.Status().LastHeartbeat.IsZero() }

// markReadyOnOutage takes the result of a request that comes before the registration. While the
// registry is down, waiting would only make systemd kill an application that its callers still
// know.
func (k *keeper) markReadyOnOutage(ctx context.Context, err error) {
	if ctx.Err() != nil || k.Readiness.wasHeld() { // An outage never ends a hold.
		return
	}
	if k.outage.Observe(err) {
		k.Readiness.reportStarted()
	}
}
