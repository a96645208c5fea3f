// Package eligible finds the instances that are healthy, but whose version keeps them from
// receiving calls like the others. Nodes and callers share these rules, so that a rollout counts
// the same instances that the load balancers use.
package eligible

import (
	"iter"
	"slices"

	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/internal/registry/weight"
	"github.com/musterhq/muster/registry"
)

// VersionProblem returns why an instance can take part in no rollout, although its service has
// automatic rollouts, or nil. An instance without a version has no problem, and belongs to the
// baseline. The policy can be nil.
func VersionProblem(policy *registry.Policy, i *registry.Instance) error {
	if policy.RolloutDuration() == 0 {
		return nil
	}
	version, isPresent := i.Metadata["version"]
	if !isPresent {
		return nil
	}
	return registry.ValidateVersion(version)
}

// IsRejected reports whether an instance must get no calls while another one can take them,
// because its version was rolled back or has a [VersionProblem]. The policy can be nil.
func IsRejected(policy *registry.Policy, i *registry.Instance) bool {
	return policy.RolloutRecords().IsRejected(i.Version()) || VersionProblem(policy, i) != nil
}

// IsAccepted reports whether an instance belongs to the baseline, as all do without automatic
// rollouts. The policy can be nil.
func IsAccepted(policy *registry.Policy, i *registry.Instance) bool {
	if policy.RolloutDuration() == 0 {
		return true
	}
	return policy.Rollouts.InBaseline(i.Version()) && VersionProblem(policy, i) == nil
}

// AwaitsAcceptance reports whether an instance is meant to serve, but its version is not accepted.
// The policy can be nil.
func AwaitsAcceptance(policy *registry.Policy, i *registry.Instance) bool {
	isMeantToServe := !i.Expired && !i.Maintenance.Enabled && sitecopy.Site(i.ID) == ""
	return isMeantToServe && !IsAccepted(policy, i)
}

// WithoutInvalidVersions returns the healthy candidates of a call without those that have a
// [VersionProblem], unless all are rejected. A [registry.Split] can't exclude them, because an empty
// version has the same name there as a missing one. It does not change the list.
func WithoutInvalidVersions[T any](policy *registry.Policy, healthy []T, instanceOf func(T) *registry.Instance) []T {
	isInvalid := func(c T) bool { return VersionProblem(policy, instanceOf(c)) != nil }
	isAlternative := func(c T) bool { return !IsRejected(policy, instanceOf(c)) }
	if !slices.ContainsFunc(healthy, isInvalid) || !slices.ContainsFunc(healthy, isAlternative) {
		return healthy
	}
	return slices.DeleteFunc(slices.Clone(healthy), isInvalid)
}

// StaleReason explains why a [Stale] instance gets no calls.
const StaleReason = "a newer instance with another version has the same address and port"

// Stale returns a function that reports whether one of the instances was left behind by an earlier
// process. Such an entry keeps passing its checks, because the next process at its address and port
// answers them. Calls to it would reach that process under the wrong version. So among the
// discoverable entries for an address and port, the newest decides the version.
//
// No instance is stale unless it has a port, and the policy divides the calls between versions. The
// policy can be nil.
func Stale(policy *registry.Policy, instances iter.Seq[*registry.Instance]) func(*registry.Instance) bool {
	if policy == nil || len(policy.Split)+len(policy.Rollouts) == 0 || !hasSeveralVersions(instances) {
		return func(*registry.Instance) bool { return false }
	}
	type endpoint struct {
		address string
		port    int
	}
	newest := map[endpoint]*registry.Instance{}
	for i := range instances {
		at := endpoint{i.Address, i.Port}
		if other := newest[at]; i.Discoverable() && (other == nil || isNewer(policy, i, other)) {
			newest[at] = i
		}
	}
	return func(i *registry.Instance) bool {
		return i.Discoverable() && i.Port != 0 && newest[endpoint{i.Address, i.Port}].Version() != i.Version()
	}
}

func hasSeveralVersions(instances iter.Seq[*registry.Instance]) bool {
	var first *registry.Instance
	for i := range instances {
		if first == nil {
			first = i
		} else if i.Version() != first.Version() {
			return true
		}
	}
	return false
}

// isNewer orders two entries by their registration. Those of a restored backup have the same index.
// A version that is not accepted wins then, because the other choice could send calls to it.
func isNewer(policy *registry.Policy, a, b *registry.Instance) bool {
	if a.Incarnation != b.Incarnation {
		return a.Incarnation > b.Incarnation
	}
	isAccepted := policy.Rollouts.InBaseline(a.Version())
	if isAccepted != policy.Rollouts.InBaseline(b.Version()) {
		return !isAccepted
	}
	return a.ID > b.ID
}

// ForCalls prepares all instances of a service for a load balancer. It marks as being in
// maintenance those that are [Stale], and those that the access rules make callers skip. It gives
// each the weight that it counts with; see package weight. It does not change the list. The policy
// can be nil.
func ForCalls(policy *registry.Policy, instances []registry.Instance) []registry.Instance {
	all := func(yield func(*registry.Instance) bool) {
		for n := range instances {
			if !yield(&instances[n]) {
				return
			}
		}
	}
	isStale := Stale(policy, all)
	scale := weight.ScaleOf(all)

	var changed []registry.Instance
	for n := range instances {
		i := &instances[n]
		scaled := scale.Apply(i)
		stale := isStale(i)
		if scaled == i && !stale {
			continue
		}
		if changed == nil {
			changed = slices.Clone(instances)
		}
		changed[n] = *scaled
		if stale {
			changed[n].Maintenance = registry.Maintenance{Enabled: true, Reason: StaleReason}
		}
	}
	if changed != nil {
		instances = changed
	}
	return policy.AccessRules().Callable(instances)
}
