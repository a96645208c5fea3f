package client

import (
	"context"
	"errors"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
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

	if hasVersion(own) {
		switch response, err := apiclient.Do(ctx, w.calls, apiclient.GetRollout(own.Service, own.Version())); {
		case err == nil:
			observed.hasRollouts = true
			observed.rollout = &response.Body
		case errors.Is(err, registry.ErrRolloutNotFound):
			observed.hasRollouts = true
		case !errors.Is(err, registry.ErrPolicyNotFound):
			return observed, err
		}
	}

	isHealthy := observed.instance != nil && observed.instance.Status == registry.Healthy
	if isHealthy && !own.Identity {
		response, err := apiclient.Do(ctx, w.calls, apiclient.GetPolicy(own.Service, apiclient.Query{}))
		if err != nil && !errors.Is(err, registry.ErrPolicyNotFound) {
			return observed, err
		}
		observed.lacksIdentity = response.Body.Access.Enforced()
	}
	return observed, nil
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
