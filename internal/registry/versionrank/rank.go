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

	"github.com/musterhq/muster/internal/registry/eligible"
	"github.com/musterhq/muster/registry"
)

// Rank is the rank of a version. A lower value is better.
type Rank int

// The ranks.
const (
	Preferred Rank = iota
	Capped         // the canary in the first step of its rollout
	Excluded       // rejected, or at 0 in a manual split
	Stale          // see [eligible.Stale]
)

// Ranks ranks all instances of a service. It returns the function that gives the rank of one of
// them, and the best rank of those that are healthy and not in maintenance, or [Excluded] if there
// are none. The policy may be nil.
func Ranks(
	policy *registry.Policy, instances iter.Seq[*registry.Instance],
) (of func(*registry.Instance) Rank, best Rank) {
	isStale := eligible.Stale(policy, instances)
	of = func(i *registry.Instance) Rank {
		switch {
		case policy == nil:
			return Preferred
		case isStale(i):
			return Stale
		case eligible.IsRejected(policy, i), policy.Split.Share(i.Version()) == 0:
			return Excluded
		case policy.Rollouts.IsCanary(i.Version()) && policy.Rollouts.Running().Cap > 0:
			return Capped
		default:
			return Preferred
		}
	}
	best = Excluded
	for i := range instances {
		if i.Discoverable() {
			best = min(best, of(i))
		}
	}
	return of, best
}
