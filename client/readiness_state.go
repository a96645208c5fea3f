package client

import (
	"context"
	"errors"
	"slices"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/client/held"
	"github.com/musterhq/muster/registry"
)

// readinessState is what the registry says about an instance that waits for its readiness.
type readinessState struct {
	instance      *registry.Instance // nil if the registry does not have it
	lacksIdentity bool               // callers skip the instance, because it lacks the identity that the rules demand
	hasRollouts   bool               // the instance has a version, and its service has automatic rollouts
	rollout       *api.Rollout       // of the instance's version; nil while that is new
}

// read reads the instance first, and its rollout afterwards. Both reads are linearizable. The log
// entry that makes the instance healthy also starts the rollout, so a follower that lags behind
// can't show the one without the other.
func (w *readinessWait) read(ctx context.Context, own *registry.Instance) (observed readinessState, _ error) {
	ctx, cancel := context.WithTimeout(ctx, readyReadTimeout)
	defer cancel()

	switch response, err := apiclient.Do(ctx, w.calls, apiclient.GetInstance(own.Service, own.ID)); {
	case err == nil:
		observed.instance = &response.Body
	case !isNotFound(err):
		return observed, err
	}

	if err := w.readRollout(ctx, own, &observed); err != nil {
		return observed, err
	}

	isHealthy := observed.instance != nil && observed.instance.Status == registry.Healthy
	checksVersion := !hasVersion(own) && !w.hasCheckedVersion
	if needsPolicy := !own.Identity || checksVersion; !isHealthy || !needsPolicy {
		return observed, nil
	}
	response, err := apiclient.Do(ctx, w.calls, apiclient.GetPolicy(own.Service, apiclient.Query{}))
	if err != nil && !errors.Is(err, registry.ErrPolicyNotFound) {
		return observed, err
	}
	observed.lacksIdentity = !own.Identity && response.Body.Access.Enforced()
	if checksVersion && len(response.Body.Rollouts) > 0 {
		w.warnOfMissingVersion(ctx, own)
	}
	return observed, nil
}

// readRollout sets the fields hasRollouts and rollout.
func (w *readinessWait) readRollout(ctx context.Context, own *registry.Instance, observed *readinessState) (err error) {
	if !hasVersion(own) {
		return nil
	}
	if registry.ValidateVersion(own.Version()) != nil {
		observed.rollout, err = held.Lookup(ctx, w.calls, own, apiclient.Query{Linearizable: true})
		observed.hasRollouts = observed.rollout != nil
		return err
	}
	switch response, err := apiclient.Do(ctx, w.calls, apiclient.GetRollout(own.Service, own.Version())); {
	case err == nil:
		observed.hasRollouts = true
		observed.rollout = &response.Body
	case errors.Is(err, registry.ErrRolloutNotFound):
		observed.hasRollouts = true
	case !errors.Is(err, registry.ErrPolicyNotFound):
		return err
	}
	return nil
}

// warnOfMissingVersion warns if other instances have a version, because the instance has probably
// lost its own by mistake.
func (w *readinessWait) warnOfMissingVersion(ctx context.Context, own *registry.Instance) {
	response, err := apiclient.Do(ctx, w.calls, apiclient.Discover(own.Service, apiclient.Query{}))
	w.hasCheckedVersion = err == nil
	if slices.ContainsFunc(response.Body.Instances, hasVersion) {
		w.logger.WarnContext(ctx, "instance has no version, so it joins the baseline without a rollout",
			"service", own.Service, "id", own.ID,
			"hint", "Set the metadata key 'version', as the other instances of the service do.")
	}
}

// problem returns why callers can't use the instance that this process has registered as own, or
// nil. Maintenance and a traffic share of 0 are deliberate, so they do not count as problems.
func (s readinessState) problem(own *registry.Instance) error {
	switch {
	case s.instance == nil:
		return ErrNotRegistered
	case s.instance.Supersedes(own.RegistrationID):
		return registry.ErrSuperseded
	case s.instance.Status == registry.Unknown:
		return errNoCheckResult
	case s.instance.Status != registry.Healthy:
		withoutMaintenance := *s.instance // The maintenance would hide the problem.
		withoutMaintenance.Maintenance = registry.Maintenance{}
		return errors.New(withoutMaintenance.Problem())
	case s.lacksIdentity:
		return errSkippedByCallers
	}
	return nil
}
