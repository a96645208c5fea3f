package catalog

import (
	"iter"
	"maps"
	"slices"

	"github.com/musterhq/muster/registry"
)

// Versions has an entry for each version of a service with registered instances.
type Versions map[string]VersionCount

// VersionCount counts the instances of one version.
type VersionCount struct {
	Running int // with any status, unless the lease has expired
	Healthy int // see [registry.Instance.Discoverable]
}

// Running returns the sorted versions that have a running instance.
func (v Versions) Running() []string {
	all := slices.Sorted(maps.Keys(v))
	return slices.DeleteFunc(all, func(version string) bool { return v[version].Running == 0 })
}

// Versions counts the instances of a service, which need not exist.
func (s *State) Versions(service string) Versions {
	if found := s.Service(service); found != nil {
		return countVersions(found.Instances())
	}
	return nil
}

// Versions is like [State.Versions] for the current state of the transaction.
func (t *Txn) Versions(service string) Versions { return countVersions(t.instances(service)) }

// Runs reports whether a version has a running instance. It is faster than [Txn.Versions].
func (t *Txn) Runs(service, version string) bool {
	for i := range t.instances(service) {
		if i.Version() == version && !i.Expired {
			return true
		}
	}
	return false
}

// instances can't use [Service.Instances], whose cache assumes that the service no longer changes.
func (t *Txn) instances(service string) iter.Seq[*registry.Instance] {
	return func(yield func(*registry.Instance) bool) {
		if s := t.current(service); s != nil {
			s.instances.Scan(func(_ string, r record) bool { return yield(r.decode()) })
		}
	}
}

func countVersions(instances iter.Seq[*registry.Instance]) Versions {
	versions := Versions{}
	for i := range instances {
		count := versions[i.Version()]
		if !i.Expired {
			count.Running++
		}
		if i.Discoverable() {
			count.Healthy++
		}
		versions[i.Version()] = count
	}
	return versions
}
