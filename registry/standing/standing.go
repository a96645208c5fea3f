// Package standing ranks the versions of a service for those who can't follow its split: the clients
// of DNS and of Consul's API, and the callers at another site. They use only the healthy instances
// with the best standing.
//
// This package is not a stable API.
package standing

import (
	"iter"

	"github.com/musterhq/muster/registry"
)

// Standing is the rank of a version. A lower value is better.
type Standing int

// The standings.
const (
	HasShare   Standing = iota
	IsCapped            // the canary in the first step of its rollout
	HasNoShare          // rejected, or at 0 in a manual split
)

// Of returns the standing of a version. The policy may be nil.
func Of(policy *registry.Policy, version string) Standing {
	switch {
	case policy == nil:
		return HasShare
	case policy.Rollouts.IsRejected(version), policy.Split.Share(version) == 0:
		return HasNoShare
	case policy.Rollouts.IsCanary(version) && policy.Rollouts.Running().Cap > 0:
		return IsCapped
	default:
		return HasShare
	}
}

// BestHealthy returns the best standing of the instances that are healthy and not in maintenance, or
// the worst standing if there are none.
func BestHealthy(policy *registry.Policy, instances iter.Seq[*registry.Instance]) Standing {
	best := HasNoShare
	for i := range instances {
		if i.Discoverable() {
			best = min(best, Of(policy, i.Version()))
		}
	}
	return best
}
