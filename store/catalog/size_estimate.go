package catalog

import (
	"strings"

	"github.com/musterhq/muster/registry"
)

// Estimates of the memory that is needed besides the encoded instances, in bytes.
const (
	instanceBytes = 256 // its place in the tree, the names of its fields in JSON, and its lease
	checkBytes    = 512 // the state of its scheduler, and its output
	serviceBytes  = 384
	lookupBytes   = 32
)

// instanceSize returns the estimated memory of an instance. The record counts twice, because the
// encoded response to a discovery is cached too. The snapshot that a watched service keeps does not
// count.
func instanceSize(i *registry.Instance, r record) int {
	if i == nil {
		return 0
	}

	// Quotes and backslashes take two bytes in JSON. Their count is rounded down, because the
	// encoded numbers in a record can contain the same bytes.
	const roundTo = 16
	escapes := strings.Count(string(r), `"`) + strings.Count(string(r), `\`)
	escapes = escapes / roundTo * roundTo

	size := instanceBytes + checkBytes*len(i.Checks) + 2*len(r) + escapes
	for _, key := range lookupKeys(i) {
		size += lookupBytes + len(key)
	}
	return size
}

// resize changes the size of a service and of the state.
func (t *Txn) resize(s *Service, by int) {
	s.size += by
	t.next.size += by
	t.next.largest = min(max(t.next.largest, s.size), t.next.size)
}

// Size returns the estimated memory of the instances, services, policies and hosts in maintenance,
// in bytes. It does not include the change log. A policy counts with its maximum size, so that even
// a full registry has room for a rollback.
func (s *State) Size() int {
	services := serviceBytes * s.services.Len()
	policies := registry.MaxPolicyBytes * s.policies.Len()
	return s.size + services + policies + s.hostMaintenancesSize
}

// LargestService returns a size in bytes that no service exceeds.
func (s *State) LargestService() int { return s.largest }

// RecordSize returns the length of an instance in bytes as it is stored, or 0 if it does not exist.
func (s *State) RecordSize(service, id string) int {
	found := s.Service(service)
	if found == nil {
		return 0
	}
	r, _ := found.instances.Get(id)
	return len(r)
}

// Grows reports whether a normalized registration is new, or larger than the one that it replaces.
func (s *State) Grows(next *registry.Instance) bool {
	old, err := s.Instance(next.Service, next.ID)
	if err != nil {
		return true
	}
	return instanceSize(next, encode(next)) > instanceSize(old, encode(new(old.Normalize())))
}
