package node

import (
	"iter"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// withoutSplit yields the instances of a service for the clients of DNS and of Consul's API, which
// can't split their calls between versions. These clients see an instance whose version has a share
// of 0 as in maintenance, so that a rollback reaches them too. That applies only while a version
// with a share above 0 has a healthy instance.
func withoutSplit(s *catalog.Service) iter.Seq[*registry.Instance] {
	policy := s.Policy()
	if policy == nil || !hasHealthyShare(s, policy.Split) {
		return s.Instances()
	}
	return func(yield func(*registry.Instance) bool) {
		for i := range s.Instances() {
			if policy.Split.Share(i.Version()) == 0 && !i.Maintenance.Enabled {
				i = new(*i)
				i.Maintenance = registry.Maintenance{
					Enabled: true,
					Reason:  "its version has a share of 0; see 'muster split'",
				}
			}
			if !yield(i) {
				return
			}
		}
	}
}

func hasHealthyShare(s *catalog.Service, split registry.Split) bool {
	for i := range s.Instances() {
		if i.Discoverable() && split.Share(i.Version()) > 0 {
			return true
		}
	}
	return false
}
