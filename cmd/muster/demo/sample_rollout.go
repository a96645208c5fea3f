package demo

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/node/rollout"
	"github.com/musterhq/muster/registry"
)

const (
	releasedService = "payments"
	newInstances    = 3
	badShare        = 0.2 // the share of its calls that a bad version fails
)

// StartVersion starts instances of the next version of payments, with a share of 0.
// A bad version fails a fifth of its calls.
func (s *Samples) StartVersion(ctx context.Context, bad bool) (version string, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	client, err := apiclient.New(s.nodes...)
	if err != nil {
		return "", err
	}
	defer client.Close()

	current, err := rollout.ReadService(ctx, client, releasedService)
	if err != nil {
		return "", err
	}
	s.releases++
	version = fmt.Sprintf("2.%d.0", 4+s.releases)
	current.Policy.Split = registry.Split{version: 0}
	if _, err := apiclient.Do(ctx, client, apiclient.SetPolicy(current.Policy, 0)); err != nil {
		return "", err
	}

	service := s.instancesOf(releasedService)[0].service
	service.bad = bad
	service.firstNumber = 10 * s.releases
	service.versions = slices.Repeat([]string{version}, newInstances)
	return version, s.startService(ctx, service)
}

// RollOut runs a short rollout of payments; see [rollout.Run].
// It is the only method of [Samples] that may run concurrently with other methods.
func (s *Samples) RollOut(ctx context.Context, version string, progress func(line string)) error {
	client, err := apiclient.New(s.nodes...)
	if err != nil {
		return err
	}
	defer client.Close()

	config := rollout.DefaultConfig()
	config.Service = releasedService
	config.Version = version
	config.Print = progress
	config.Steps = []float64{25, 50}
	config.StepTime = 10 * time.Second
	config.MinCalls = 50
	return rollout.Run(ctx, client, config)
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
