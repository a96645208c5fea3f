// Package verdict waits for the verdict of a rollout, for the commands that must not succeed before
// a version is accepted.
package verdict

import (
	"context"
	"errors"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/registry/eligible"
	"github.com/musterhq/muster/registry"
)

const (
	pollInterval = time.Second
	pollTimeout  = 10 * time.Second
)

// ErrNoInstance means that the instance that a [Waiter] waits for has not appeared.
var ErrNoInstance = errors.New("no healthy instance")

// Waiter waits for verdicts.
type Waiter struct {
	Client  *apiclient.Client
	Timeout time.Duration // limits each wait for a healthy instance

	// OnWait gets the reason whenever a poll has found nothing: [ErrNoInstance], or the
	// temporary error of a request.
	OnWait func(reason error)

	Show func(api.Rollout) // see [Follow]
}

// Unaccepted takes an instance whose maintenance has just ended. It returns the instance if its
// version still needs a verdict that accepts it, and otherwise nil. If the process is restarting and
// has not registered yet, Unaccepted waits for it, because only then is its version known.
func (w Waiter) Unaccepted(ctx context.Context, i *registry.Instance) (*registry.Instance, error) {
	isRegistered := i.CreateIndex != 0
	if _, hasVersion := i.Metadata["version"]; isRegistered && !hasVersion {
		return nil, nil
	}
	policy, err := apiclient.Retry(ctx, w.Client, apiclient.GetPolicy(i.Service, apiclient.Query{Linearizable: true}))
	if err != nil && !errors.Is(err, registry.ErrPolicyNotFound) {
		return nil, err
	}
	if !isRegistered && policy.Body.RolloutDuration() > 0 {
		if i, err = w.awaitRegistration(ctx, i); err != nil {
			return nil, err
		}
	}
	if !eligible.AwaitsAcceptance(&policy.Body, i) {
		return nil, nil
	}
	return i, nil
}

func (w Waiter) awaitRegistration(ctx context.Context, i *registry.Instance) (*registry.Instance, error) {
	var registered registry.Instance
	err := w.repeat(ctx, func(ctx context.Context) error {
		response, err := apiclient.Do(ctx, w.Client, apiclient.GetInstance(i.Service, i.ID))
		registered = response.Body
		if errors.Is(err, registry.ErrInstanceNotFound) || errors.Is(err, registry.ErrServiceNotFound) {
			return ErrNoInstance
		}
		return err
	})
	return &registered, err
}

// Await returns the rollout of a version once that has a verdict. If the canary is stopped before,
// Await waits for it to return.
func (w Waiter) Await(ctx context.Context, service, version string) (api.Rollout, error) {
	if err := registry.ValidateVersion(version); err != nil {
		return api.Rollout{}, err
	}
	for {
		r, err := w.awaitRollout(ctx, service, version)
		if err != nil {
			return r, err
		}
		if r, err = Follow(ctx, w.Client, r, w.Show); !errors.Is(err, registry.ErrRolloutNotFound) {
			return r, err
		}
	}
}

// awaitRollout waits for a version to have a rollout, also through an outage of the cluster. A
// version that was accepted earlier must also have a healthy instance. Otherwise, a script that goes
// back to a version that no longer starts would see a success, and go on to replace every instance.
func (w Waiter) awaitRollout(ctx context.Context, service, version string) (r api.Rollout, err error) {
	err = w.repeat(ctx, func(ctx context.Context) (err error) {
		r, err = poll(ctx, w.Client, service, version)
		isAcceptedButDown := r.State.Accepted() && r.Healthy == 0
		if errors.Is(err, registry.ErrRolloutNotFound) || isAcceptedButDown {
			return ErrNoInstance
		}
		return err
	})
	return r, err
}

// repeat calls try until Timeout has passed, as long as it returns [ErrNoInstance] or a temporary
// error.
func (w Waiter) repeat(ctx context.Context, try func(context.Context) error) error {
	deadline := time.Now().Add(w.Timeout)
	for {
		limited, cancel := context.WithTimeout(ctx, min(w.Timeout, pollTimeout))
		err := try(limited)
		cancel()
		mayPass := errors.Is(err, ErrNoInstance) || apiclient.IsTemporary(err)
		if !mayPass || ctx.Err() != nil {
			return err
		}
		w.OnWait(err)
		if time.Now().After(deadline) {
			return err
		}
		concurrent.Sleep(ctx, pollInterval) // After Ctrl-C, the next request fails.
	}
}

// poll requests the rollout of a version once.
func poll(ctx context.Context, client *apiclient.Client, service, version string) (api.Rollout, error) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	response, err := apiclient.Do(ctx, client, apiclient.GetRollout(service, version))
	return response.Body, err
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
		latest, err := poll(ctx, client, r.Service, r.Version)
		wasForgotten := errors.Is(err, registry.ErrRolloutNotFound) || errors.Is(err, registry.ErrPolicyNotFound)
		switch {
		case err == nil:
			r = latest
		case wasForgotten, apiclient.IsCredentialError(err), ctx.Err() != nil:
			return r, err
		case apiclient.IsOutage(err):
			r.Warning = "the cluster is unreachable or has no leader"
		default:
			r.Warning = "the cluster is refusing requests for the progress"
		}
		show(r)
	}
	return r, nil
}
