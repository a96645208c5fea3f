package node

import (
	"iter"

	"github.com/musterhq/muster/internal/registry/eligible"
	"github.com/musterhq/muster/internal/registry/versionrank"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// withoutSplit yields the instances of a service for the clients of DNS and of Consul's API. They
// can't split their calls between versions, and they report none. So they see an instance as in
// maintenance while a version with a better rank has a healthy instance.
func withoutSplit(s *catalog.Service) iter.Seq[*registry.Instance] {
	policy := s.Policy()
	if policy == nil || (len(policy.Split) == 0 && policy.RolloutDuration() == 0) {
		return s.Instances()
	}
	rankOf, best := versionrank.Ranks(policy, s.Instances())
	return func(yield func(*registry.Instance) bool) {
		for i := range s.Instances() {
			if own := rankOf(i); own > best && !i.Maintenance.Enabled {
				i = new(*i)
				i.Maintenance = registry.Maintenance{Enabled: true, Reason: versionExclusionReason(policy, i, own)}
			}
			if !yield(i) {
				return
			}
		}
	}
}

func versionExclusionReason(policy *registry.Policy, i *registry.Instance, rank versionrank.Rank) string {
	switch {
	case rank == versionrank.Stale:
		return eligible.StaleReason
	case eligible.VersionProblem(policy, i) != nil:
		return "this version is empty, too long or not printable, so it cannot be rolled out"
	case rank == versionrank.Capped:
		return "this version is a canary in the first step of a rollout, so its traffic is capped; " +
			"see 'muster rollout status'"
	case len(policy.Split) == 0:
		return "this version was rolled back; see 'muster rollout status'"
	default:
		return "this version has a 0% share of the traffic split; see 'muster split'"
	}
}
