package node

import (
	"iter"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// standing ranks a version for the clients of DNS and of Consul's API. They can't split their calls
// between versions, and they report none. A lower value is better.
type standing int

const (
	hasShare standing = iota
	isCanary
	hasNoShare
	isRejected
)

func standingOf(policy *registry.Policy, version string) standing {
	switch {
	case policy.Rollout.IsRejected(version):
		return isRejected
	case policy.Split.Share(version) == 0:
		return hasNoShare
	case policy.Rollout.IsCanary(version):
		return isCanary
	default:
		return hasShare
	}
}

// withoutSplit yields the instances of a service for those clients. They see an instance as in
// maintenance while a version with a better standing has a healthy instance.
func withoutSplit(s *catalog.Service) iter.Seq[*registry.Instance] {
	policy := s.Policy()
	if policy == nil || len(policy.Split) == 0 {
		return s.Instances()
	}
	best := bestHealthyStanding(s)
	return func(yield func(*registry.Instance) bool) {
		for i := range s.Instances() {
			if own := standingOf(policy, i.Version()); own > best && !i.Maintenance.Enabled {
				i = new(*i)
				i.Maintenance = registry.Maintenance{Enabled: true, Reason: own.reason()}
			}
			if !yield(i) {
				return
			}
		}
	}
}

func (s standing) reason() string {
	if s == hasNoShare {
		return "its version has a share of 0; see 'muster split'"
	}
	return "its version is not promoted; see 'muster rollout'"
}

// bestHealthyStanding returns the worst standing if no instance is healthy.
func bestHealthyStanding(s *catalog.Service) standing {
	best := isRejected
	for i := range s.Instances() {
		if i.Discoverable() {
			best = min(best, standingOf(s.Policy(), i.Version()))
		}
	}
	return best
}
