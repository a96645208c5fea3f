// Package eligible finds the instances that are healthy, but whose version keeps them from
// receiving calls like the others. Nodes and callers share these rules, so that a rollout counts
// the same instances that the load balancers use.
package eligible

import (
	"iter"
	"slices"

	"github.com/musterhq/muster/internal/registry/sitecopy"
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

// SkipsInvalidVersions reports whether calls skip those of the healthy candidates that have a
// [VersionProblem]. They do unless all are rejected. A [registry.Split] can't exclude such
// instances, because an empty version has the same name there as a missing one. The policy can be
// nil.
func SkipsInvalidVersions[T any](policy *registry.Policy, healthy []T, instanceOf func(T) *registry.Instance) bool {
	isAlternative := func(c T) bool { return !IsRejected(policy, instanceOf(c)) }
	return policy.RolloutDuration() != 0 && slices.ContainsFunc(healthy, isAlternative)
}

// WithoutInvalidVersions returns the healthy candidates of a call without those that
// [SkipsInvalidVersions] excludes. It does not change the list.
func WithoutInvalidVersions[T any](policy *registry.Policy, healthy []T, instanceOf func(T) *registry.Instance) []T {
	isInvalid := func(c T) bool { return VersionProblem(policy, instanceOf(c)) != nil }
	if !slices.ContainsFunc(healthy, isInvalid) || !SkipsInvalidVersions(policy, healthy, instanceOf) {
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
