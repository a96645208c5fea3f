package demo

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/cmd/muster/release"
	"github.com/musterhq/muster/registry"
)

const (
	releasedService = "payments"
	newInstances    = 3
	badShare        = 0.2 // the share of its calls that a bad version fails
)

// StartVersion begins a short rollout of the next version of payments, and starts its instances.
// A bad version fails a fifth of its calls.
func (s *Samples) StartVersion(ctx context.Context, bad bool) (api.Rollout, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	client, err := apiclient.New(s.nodes...)
	if err != nil {
		return api.Rollout{}, err
	}
	defer client.Close()

	number := s.releases + 1
	version := fmt.Sprintf("2.%d.0", 4+number)
	policy := registry.Policy{Service: releasedService, AutoRollout: new(registry.Duration(40 * time.Second))}
	if _, err := apiclient.Do(ctx, client, apiclient.SetPolicy(policy, 0)); err != nil && number == 1 {
		return api.Rollout{}, err
	}
	s.releases = number

	service := s.instancesOf(releasedService)[0].service
	service.bad = bad
	service.firstNumber = 10 * number
	service.versions = slices.Repeat([]string{version}, newInstances)
	if err := s.startService(ctx, service); err != nil {
		return api.Rollout{}, err
	}
	started, err := apiclient.Do(ctx, client, apiclient.GetRollout(releasedService, version))
	return started.Body, err
}

// AwaitVerdict shows the progress of a rollout, and returns nil if its version was promoted.
// It is the only method of [Samples] that may run concurrently with other methods.
func (s *Samples) AwaitVerdict(ctx context.Context, r api.Rollout, progress func(line string)) error {
	client, err := apiclient.New(s.nodes...)
	if err != nil {
		return err
	}
	defer client.Close()

	r, err = release.Follow(ctx, client, r, release.LogChanges(func(lines string) {
		for line := range strings.Lines(lines) {
			progress(strings.TrimSuffix(line, "\n"))
		}
	}))
	if err != nil {
		return err
	}
	if r.State != registry.RolloutPromoted {
		// The reason gets its own line, because the verdict is wider than most terminals.
		return fmt.Errorf("%s %s was %s:\n  %s", r.Service, r.Version, r.State.Words(), r.Message)
	}
	progress(release.Verdict(r))
	return nil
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
