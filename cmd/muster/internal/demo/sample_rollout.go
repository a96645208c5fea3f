package demo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/cmd/muster/internal/release"
	"github.com/musterhq/muster/internal/client/verdict"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

const (
	releasedService = "payments"
	newInstances    = 3
	badShare        = 0.2 // the share of its calls that a bad version fails
	rolloutDuration = 20 * time.Second
)

// EnableRollouts enables automatic rollouts for payments, and keeps the rest of its policy. It returns
// false if they were already enabled. It fails if the user has set a split.
func (s *Samples) EnableRollouts(ctx context.Context) (changed bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	client, err := apiclient.New(s.nodes...)
	if err != nil {
		return false, err
	}
	defer client.Close()

	latest := apiclient.Query{Linearizable: true}
	response, err := apiclient.Do(ctx, client, apiclient.GetPolicy(releasedService, latest))
	if err != nil && !errors.Is(err, registry.ErrPolicyNotFound) {
		return false, err
	}
	policy := response.Body
	if policy.RolloutDuration() > 0 {
		return false, nil
	}
	policy.Service = releasedService
	policy.AutoRollout = new(registry.Duration(rolloutDuration))
	_, err = apiclient.Do(ctx, client, apiclient.SetPolicy(policy, 0))
	return err == nil, err
}

// StartVersion starts the instances of the next version of payments. A bad version fails a fifth of its
// calls. After an error, some instances of the version may be running.
func (s *Samples) StartVersion(ctx context.Context, bad bool) (version string, _ error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	s.releases++
	version = fmt.Sprintf("2.%d.0", 4+s.releases)

	service := s.instancesOf(releasedService)[0].service
	service.bad = bad
	service.firstNumber = 10 * s.releases
	service.versions = slices.Repeat([]string{version}, newInstances)
	return version, s.startService(ctx, service)
}

// AwaitVerdict shows the progress of a version's rollout, and returns an error unless the version was
// accepted. It is the only method of [Samples] that may run concurrently with other methods.
func (s *Samples) AwaitVerdict(ctx context.Context, version string, printLines func(string)) error {
	client, err := apiclient.New(s.nodes...)
	if err != nil {
		return err
	}
	defer client.Close()

	r, err := awaitStart(ctx, client, version)
	if err != nil {
		return err
	}
	if r, err = verdict.Follow(ctx, client, r, release.LogChanges(printLines)); err != nil {
		return err
	}
	if !r.State.Accepted() {
		return errors.New(release.Verdict(r))
	}
	printLines(release.Verdict(r))
	return nil
}

// awaitStart returns the rollout of a version, which starts when an instance has passed its health check.
func awaitStart(ctx context.Context, client *apiclient.Client, version string) (api.Rollout, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	for {
		response, err := apiclient.Do(ctx, client, apiclient.GetRollout(releasedService, version))
		if !errors.Is(err, registry.ErrRolloutNotFound) || !concurrent.Sleep(ctx, pollInterval) {
			return response.Body, err
		}
	}
}

// StopVersions stops the instances of payments whose version is selected, and repairs the others.
func (s *Samples) StopVersions(ctx context.Context, selected func(version string) bool) {
	s.Resume()
	s.Repair()

	stays := func(i *instance) bool { return !selected(i.version) }
	stopped := slices.DeleteFunc(s.instancesOf(releasedService), stays)
	s.instances = slices.DeleteFunc(s.instances, func(i *instance) bool { return slices.Contains(stopped, i) })
	stopInstances(ctx, stopped)
}
