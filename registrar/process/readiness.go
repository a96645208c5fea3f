package process

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

const (
	// outageAfter is how long requests must fail before the registry counts as down.
	// An election takes less.
	outageAfter = 5 * time.Second

	// readInterval is how often the instance is read while its start waits for the registry. A watch
	// would make each drain of the service wait for this process.
	readInterval = 250 * time.Millisecond
	readTimeout  = 3 * time.Second
)

// readiness decides when a start is complete. A rolling restart stops the next instance then, so
// this one must be able to get calls. But while the registry is down, waiting would only make systemd
// kill an application that its callers still know.
type readiness struct {
	notify       func()    // may be called several times
	failingSince time.Time // zero if the registry has responded to the last request
}

// notifyIfOutage takes the result of a request, and completes the start if the registry is down.
// Wrong credentials are no outage: the next instance would probably get them too.
func (r *readiness) notifyIfOutage(ctx context.Context, err error) {
	switch {
	case ctx.Err() != nil:
	case err == nil, apiclient.IsCredentialError(err):
		r.failingSince = time.Time{}
	case r.failingSince.IsZero():
		r.failingSince = time.Now()
	case time.Since(r.failingSince) >= outageAfter:
		r.notify()
	}
}

// awaitHealthy completes the start when the instance is healthy, and callers may use it.
// Maintenance and a share of 0 do not delay that.
func (k *keeper) awaitHealthy(ctx context.Context) {
	if !k.awaitRegistered(ctx) {
		return
	}
	report := func(err error) { k.OnError(fmt.Errorf("not ready for calls yet: %w", err)) }
	check := func() error {
		if err := k.checkHealthy(ctx); err != nil {
			return err
		}
		return k.checkAccessRules(ctx)
	}
	isHealthy := retry{interval: readInterval, quiet: slowStart, report: report}.do(ctx, check)
	if isHealthy {
		k.readiness.notify()
	}
}

// awaitRegistered returns false if ctx ends before the first registration has succeeded.
func (k *keeper) awaitRegistered(ctx context.Context) bool {
	for concurrent.Sleep(ctx, startInterval) {
		switch status := k.registration.Status(); status.State {
		case client.Registered:
			k.readiness.notifyIfOutage(ctx, nil)
			return true
		case client.Retrying:
			k.readiness.notifyIfOutage(ctx, status.Err)
		default:
		}
	}
	return false
}

// checkHealthy returns why the registration of this process is not healthy, or nil if it is.
func (k *keeper) checkHealthy(ctx context.Context) error {
	registered := k.registration.Instance()
	if registered.Status == registry.Healthy {
		return nil
	}
	stored, err := k.readInstance(ctx)
	k.readiness.notifyIfOutage(ctx, err)
	switch {
	case err != nil:
		return err
	case stored == nil:
		return client.ErrForgotten
	case stored.Supersedes(registered.RegistrationID):
		return registry.ErrSuperseded
	case stored.Status == registry.Unknown:
		return errors.New("a health check has no result; see 'muster why " + stored.Service + "'")
	case stored.Status != registry.Healthy:
		stored.Maintenance = registry.Maintenance{} // It would hide the problem.
		return errors.New(stored.Problem())
	}
	return nil
}

// checkAccessRules returns an error if the rules of the service make callers skip the instance.
func (k *keeper) checkAccessRules(ctx context.Context) error {
	if k.Instance.Identity {
		return nil
	}
	reading, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	policy, err := apiclient.Do(reading, k.API, apiclient.GetPolicy(k.Instance.Service, apiclient.Query{}))
	if errors.Is(err, registry.ErrPolicyNotFound) {
		return nil
	}
	k.readiness.notifyIfOutage(ctx, err)
	if policy.Body.Access.Enforced() {
		return errors.New("the access rules are enforced, so callers skip an instance without --forward or --mtls")
	}
	return err
}

// readInstance returns what the registry has under the ID of the instance, or nil if it has nothing.
func (k *keeper) readInstance(ctx context.Context) (*registry.Instance, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	own := k.Instance.Normalize()
	response, err := apiclient.Do(ctx, k.API, apiclient.GetInstance(own.Service, own.ID))
	switch {
	case errors.Is(err, registry.ErrServiceNotFound), errors.Is(err, registry.ErrInstanceNotFound):
		return nil, nil
	case err != nil:
		return nil, err
	}
	return &response.Body, nil
}
