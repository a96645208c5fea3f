package release

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

const (
	pollInterval = time.Second
	pollTimeout  = 10 * time.Second
)

// awaitRollout waits up to --timeout for a version to have a rollout, also through an outage of the
// cluster. A version that was accepted earlier must also have a healthy instance. Otherwise, a
// script that goes back to a version that no longer starts would see a success, and go on to
// replace every instance.
func awaitRollout(ctx context.Context, p *cli.Program, service, version string) (api.Rollout, error) {
	if err := registry.ValidateVersion(version); err != nil {
		return api.Rollout{}, err
	}
	client, err := p.Connection.Client()
	if err != nil {
		return api.Rollout{}, err
	}
	timeout := p.Connection.Timeout
	deadline := time.Now().Add(timeout)
	instance := fmt.Sprintf("healthy instance of %s with metadata version=%s", service, version)
	var reportInstance, reportOutage sync.Once
	for {
		r, err := poll(ctx, client, service, version, min(timeout, pollTimeout))
		isAcceptedButDown := r.State.Accepted() && r.Healthy == 0
		switch {
		case errors.Is(err, registry.ErrRolloutNotFound), isAcceptedButDown:
			reportInstance.Do(func() { fmt.Fprintln(p.Stderr, "waiting for a", instance) })
			const format = "no %s appeared within %s; see 'muster why %s', " +
				"or increase --timeout if the instances are slow to start"
			err = fmt.Errorf(format, instance, registry.Duration(timeout), service)
		case isOutage(err) && ctx.Err() == nil:
			// The cause may be a wrong address, which the user should not have to wait for.
			reportOutage.Do(func() { fmt.Fprintln(p.Stderr, "waiting for the cluster:", cli.ErrorMessage(err)) })
		default:
			return r, err
		}
		if time.Now().After(deadline) {
			return r, err
		}
		concurrent.Sleep(ctx, pollInterval) // After Ctrl-C, the next request fails.
	}
}

// poll requests the rollout of a version once.
func poll(
	ctx context.Context, client *apiclient.Client, service, version string, timeout time.Duration,
) (api.Rollout, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	response, err := apiclient.Do(ctx, client, apiclient.GetRollout(service, version))
	return response.Body, err
}

// isOutage reports whether a poll has failed because the cluster is unavailable, and not because
// the request or its credentials are wrong.
func isOutage(err error) bool {
	if problem, ok := errors.AsType[*api.Problem](err); ok && problem.Code != "" {
		return problem.Code.Retryable()
	}
	return err != nil && !apiclient.IsCredentialError(err)
}

// Follow calls show with the progress of a rollout until its version has a verdict, and returns the
// last known record. It waits through an outage of the cluster, because the rollout continues
// afterwards.
func Follow(ctx context.Context, client *apiclient.Client, r api.Rollout, show func(api.Rollout)) (api.Rollout, error) {
	show(r)
	for r.State == registry.RolloutRunning {
		if !concurrent.Sleep(ctx, pollInterval) {
			return r, ctx.Err()
		}
		latest, err := poll(ctx, client, r.Service, r.Version, pollTimeout)
		wasForgotten := errors.Is(err, registry.ErrRolloutNotFound) || errors.Is(err, registry.ErrPolicyNotFound)
		switch {
		case err == nil:
			r = latest
		case wasForgotten, apiclient.IsCredentialError(err), ctx.Err() != nil:
			return r, err
		default:
			r.Warning = "the cluster is unreachable or has no leader"
		}
		show(r)
	}
	return r, nil
}
