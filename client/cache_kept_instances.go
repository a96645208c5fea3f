package client

import (
	"errors"
	"slices"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

// A cluster that has started with empty disks gets the instances with a lease back, because their
// heartbeats register them again; see [Client.awaitRegistrations]. Nothing does that for an
// instance without a lease, such as a database that was registered by hand. Its absence is no
// evidence that it is gone, so the client keeps it until the new cluster knows the service.

var errUnknownToNewCluster = errors.New("cluster was replaced, and the new one does not know the service")

// afterSnapshot returns the version that follows d, which can be nil, when a snapshot arrives at a
// position of the stream. That is the snapshot itself, unless there are instances to keep.
func (d *serviceData) afterSnapshot(snapshot *serviceData, position uint64) *serviceData {
	wasReplaced := d != nil && !shareHistory(d.cluster, snapshot.cluster)
	if !wasReplaced || snapshot.isKnownAt(position) {
		return snapshot
	}
	hasLease := func(i *registry.Instance) bool { return i.Lease != nil }
	instances := slices.DeleteFunc(slices.Clone(d.instances), hasLease)
	if len(instances) == 0 {
		return snapshot
	}
	policy := snapshot.policy
	if snapshot.policy.decoded == nil {
		policy = d.policy // It was lost together with the instances.
	}
	kept := newServiceData(d.service, snapshot.index, instances, policy)
	kept.cluster = d.cluster
	kept.reported = snapshot
	return kept
}

// isKept reports whether the instances are from a cluster that the stream's cluster has replaced.
func (d *serviceData) isKept() bool { return d.reported != nil }

// shareHistory reports whether two cluster IDs are the same, or one cluster was recovered from the
// other. A service that such a cluster lacks may have been deregistered.
func shareHistory(a, b string) bool {
	return a == b || api.IsRecoveredFrom(a, b) || api.IsRecoveredFrom(b, a)
}

// isKnownAt reports whether a snapshot at a position shows that the service has or had instances.
//
// The snapshot of an unknown service has the index of the position. A lower index is that of a
// tombstone, which the last instance has left behind. A policy also causes a tombstone, but proves
// nothing, because operators may apply their policies before they register the instances.
func (d *serviceData) isKnownAt(position uint64) bool {
	hadInstances := d.index < position && d.policy.decoded == nil
	return len(d.instances) > 0 || hadInstances
}

// logKeptInstances logs when the client begins or ends to keep the instances of a service.
func (s *stream) logKeptInstances(service string) {
	switch count := s.cache.countKept(service); {
	case count > 0 && !s.loggedAsKept[service]:
		s.loggedAsKept[service] = true
		s.cache.logger.Warn("keeping cached instances of a service that the new cluster does not know",
			"service", service, "instances", count,
			"hint", "restore a backup or register the instances again; to retire them, register one and deregister it")
	case count == 0 && s.loggedAsKept[service]:
		delete(s.loggedAsKept, service)
		s.cache.logger.Info("no longer keeping cached instances of the previous cluster", "service", service)
	}
}

// countKept returns how many instances of a service are kept.
func (c *cache) countKept(service string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.services[service]
	hasData := s != nil && s.data != nil
	if !hasData || !s.data.isKept() {
		return 0
	}
	return len(s.data.instances)
}
