package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/internal/client/held"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/escape"
)

// registrationInterval is how often [Keeper.awaitReady] looks whether the registration has succeeded.
const registrationInterval = 100 * time.Millisecond

// awaitReady waits until the registration is ready, and then tells the supervisor that startup is
// complete. That is the signal for a rolling restart to stop the next instance.
func (k *Keeper[R]) awaitReady(ctx context.Context) {
	if k.Readiness.HasStarted() {
		return // A process that was ready once is never held.
	}
	if k.Readiness.wasHeld() {
		// The hold began before this registration, which may be for a new address. Until the
		// registration has succeeded, AwaitReady may know nothing about the hold, and would return
		// during a registry outage.
		for !k.IsRegistered() && concurrent.Sleep(ctx, registrationInterval) {
		}
	}
	start := time.Now()
	isLogged := false
	err := k.Registration.AwaitReady(ctx, func(reason error) {
		k.Readiness.reportWaiting(reason)

		// Holds are logged by the reporter, and registration errors by the application.
		_, isHeld := errors.AsType[held.Error](reason)
		isLoggedElsewhere := isHeld || !k.IsRegistered()
		isDue := !isLogged && time.Since(start) >= SlowStartup
		if isDue && !isLoggedElsewhere {
			isLogged = true
			why := escape.Command("muster why %s", k.Instance.Service)
			k.OnError(fmt.Errorf("not ready for traffic yet: %w; see '%s'", reason, why))
		}
	})
	if err == nil {
		k.Readiness.ReportStarted()
	}
}

// IsRegistered reports whether the current registration has succeeded at least once.
func (k *Keeper[R]) IsRegistered() bool {
	return !isNil(k.Registration) && k.Registration.Instance().CreateIndex > 0
}

// MarkReadyOnOutage completes the start if the registry is down. err is the result of a request
// that precedes the registration. Waiting out an outage would only make systemd kill an application
// that its callers still have in their caches.
func (k *Keeper[R]) MarkReadyOnOutage(ctx context.Context, err error) {
	if ctx.Err() != nil || k.Readiness.HasStarted() || k.Readiness.wasHeld() { // An outage never ends a hold.
		return
	}
	if !k.outage.Observe(err) {
		return
	}
	own := k.Instance.Normalize()
	state := held.DuringOutage(ctx, k.API, held.RecordsBeside(k.CacheFile), &own)
	switch {
	case state != "":
		k.Readiness.reportWaiting(held.Error{Service: own.Service, Version: own.Version(), State: state})
	case ctx.Err() == nil:
		k.Readiness.ReportStarted()
	}
}
