// Package versionrank chooses which versions of a service are visible to clients that cannot split
// traffic by percentage: DNS clients, Consul API clients and callers at other sites.
//
// The package assigns each version a [Rank] based on the service's policy. These clients see only
// the best-ranked versions that have healthy instances.
//
// This package is not a stable API.
package versionrank

import (
	"iter"

	"github.com/musterhq/muster/registry"
)

// Rank is the rank of a version. A lower value is better.
type Rank int

// The ranks.
const (
	Preferred Rank = iota
	Capped         // the canary in the first step of its rollout
	Excluded       // rejected, or at 0 in a manual split
)

// Of returns the rank of a version. The policy may be nil.
func Of(policy *registry.Policy, version string) Rank {
	switch {
	case policy == nil:
		return Preferred
	case policy.Rollouts.IsRejected(version), policy.Split.Share(version) == 0:
		return Excluded
	case policy.Rollouts.IsCanary(version) && policy.Rollouts.Running().Cap > 0:
		return Capped
	default:
		return Preferred
	}
}

// BestHealthy returns the best rank of the instances that are healthy and not in maintenance, or
// the worst rank if there are none.
func BestHealthy(policy *registry.Policy, instances iter.Seq[*registry.Instance]) Rank {
	best := Excluded
	for i := range instances {
		if i.Discoverable() {
			best = min(best, Of(policy, i.Version()))
		}
	}
	return best
}
