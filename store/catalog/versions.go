package catalog

import (
	"iter"
	"maps"
	"slices"

	"github.com/musterhq/muster/internal/registry/eligible"
	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/internal/registry/weight"
	"github.com/musterhq/muster/registry"
)

// Versions counts a service's registered instances by version. It leaves out those that take no
// part in rollouts: copies from other sites, stale entries, and instances with an invalid version.
// See package eligible for the last two.
type Versions map[string]VersionCount

// VersionCount counts the instances of one version.
type VersionCount struct {
	Running int // instances with any status whose lease has not expired
	Healthy int // instances in discovery; see [registry.Instance.Discoverable]
	Weight  int // the total weight that the healthy instances count with

	Callable  int // the healthy instances that accept mutual TLS, or all of them if that is optional
	Unhealthy int // instances that fail a check or whose lease has expired, and are not in maintenance
}

// Running returns the sorted versions that have a running instance.
func (v Versions) Running() []string {
	all := slices.Sorted(maps.Keys(v))
	return slices.DeleteFunc(all, func(version string) bool { return v[version].Running == 0 })
}

// Baseline returns the sum of the versions that belong to the baseline.
func (v Versions) Baseline(rollouts registry.Rollouts) (sum VersionCount) {
	for version, count := range v {
		if rollouts.InBaseline(version) {
			sum.Running += count.Running
			sum.Healthy += count.Healthy
			sum.Weight += count.Weight
			sum.Callable += count.Callable
			sum.Unhealthy += count.Unhealthy
		}
	}
	return sum
}

// CanaryShare returns the percentage of traffic that the canary receives, or 0 without a canary.
func (v Versions) CanaryShare(rollouts registry.Rollouts) float64 {
	canary := rollouts.Running()
	if canary == nil {
		return 0
	}
	return canary.Share(v[canary.Version].Weight, v.Baseline(rollouts).Weight)
}

// Versions counts the instances of a service, which need not exist.
func (s *State) Versions(service string) Versions {
	if found := s.Service(service); found != nil {
		return countVersions(found.policy, found.Instances())
	}
	return nil
}

// CanaryShare is [Versions.CanaryShare] for the service, which can be nil. It reads the instances
// only while a rollout is running.
func (s *Service) CanaryShare() float64 {
	if s == nil || s.policy.RolloutRecords().Running() == nil {
		return 0
	}
	return countVersions(s.policy, s.Instances()).CanaryShare(s.policy.Rollouts)
}

// Versions is like [State.Versions] for the current state of the transaction, and for a given policy
// of the service. With nil, it leaves out only the copies from other sites, and does not scale the
// weights, as command version 1 requires.
func (t *Txn) Versions(service string, policy *registry.Policy) Versions {
	return countVersions(policy, slices.Values(slices.Collect(t.instances(service))))
}

// instances iterates over the current instances of a service. It cannot use [Service.Instances],
// whose cache assumes that the service no longer changes.
func (t *Txn) instances(service string) iter.Seq[*registry.Instance] {
	return func(yield func(*registry.Instance) bool) {
		if s := t.current(service); s != nil {
			s.instances.Scan(func(_ string, r record) bool { return yield(r.decode()) })
		}
	}
}

func countVersions(policy *registry.Policy, instances iter.Seq[*registry.Instance]) Versions {
	versions := Versions{}
	isStale := eligible.Stale(policy, instances)
	needsIdentity := policy.AccessRules().Enforced()
	scale := weight.Unchanged
	if policy != nil {
		scale = weight.ScaleOf(instances)
	}
	for i := range instances {
		if sitecopy.Site(i.ID) != "" || isStale(i) || eligible.VersionProblem(policy, i) != nil {
			continue
		}
		count := versions[i.Version()]
		if !i.Expired {
			count.Running++
		}
		if i.Discoverable() {
			count.Healthy++
			count.Weight += scale.Apply(i).Weight
		}
		if i.Discoverable() && (i.Identity || !needsIdentity) {
			count.Callable++
		}
		if i.Status == registry.Unhealthy && !i.Maintenance.Enabled {
			count.Unhealthy++
		}
		versions[i.Version()] = count
	}
	return versions
}
