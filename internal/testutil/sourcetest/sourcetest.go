// Package sourcetest provides fake instance sources for tests.
package sourcetest

import (
	"context"
	"iter"

	"github.com/musterhq/muster/internal/lb/traffic"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// Empty returns a source without services. Embed it in a source that has its own Watch.
func Empty() lb.Source { return lb.Local(registry.New()) }

// Fixed returns a source in which every service has these instances. They need not be valid.
func Fixed(instances []registry.Instance) lb.Source { return fixed{Empty(), instances} }

type fixed struct {
	lb.Source
	instances []registry.Instance
}

func (s fixed) Watch(ctx context.Context, service string) iter.Seq2[registry.Snapshot, error] {
	return func(yield func(registry.Snapshot, error) bool) {
		if yield(registry.Snapshot{Service: service, Index: 1, Instances: s.instances}, nil) {
			<-ctx.Done()
		}
	}
}

// Counting returns a source for a registry that counts calls, as the client does.
func Counting(reg *registry.Registry) lb.Source { return &counting{Source: lb.Local(reg)} }

type counting struct {
	lb.Source
	counter traffic.Counter
}

func (s *counting) CallCounter() any { return &s.counter }

// WithCanary returns a source in which every service has a running rollout of a version. Its share is
// not capped, and the pin header is Pin.
func WithCanary(source lb.Source, version string) lb.Source {
	return withPolicy{source, &registry.Policy{
		ModifyIndex: 1,
		PinHeader:   "Pin",
		Rollouts:    registry.Rollouts{{Version: version, State: registry.RolloutRunning}},
	}}
}

type withPolicy struct {
	lb.Source
	policy *registry.Policy
}

func (s withPolicy) Watch(ctx context.Context, service string) iter.Seq2[registry.Snapshot, error] {
	return func(yield func(registry.Snapshot, error) bool) {
		for snapshot, err := range s.Source.Watch(ctx, service) {
			snapshot.Policy = s.policy
			if !yield(snapshot, err) {
				return
			}
		}
	}
}
