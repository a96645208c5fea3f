package client

import (
	"cmp"
	"fmt"
	"math"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/registry"
)

// serviceData is one version of a service. Only validUntil changes after it has entered the cache.
type serviceData struct {
	service   string
	index     uint64      // see [registry.Snapshot.Index]
	instances roster.List // of every status
	healthy   int         // how many of them [Client.Discover] returns
	policy    receivedPolicy
	epoch     int    // see [cache.epoch]
	cluster   string // the ID of the cluster that the instances are from

	// reported is nil, unless this version is kept by [serviceData.afterSnapshot]. Then it is the
	// version that the registry has, without instances.
	reported *serviceData

	// validUntil is the highest index that a consumer of this version may acknowledge.
	// The lock of the cache guards it.
	validUntil uint64
}

// newServiceData returns a version of a service with these instances, in any order.
// It keeps the slice.
func newServiceData(service string, index uint64, instances []*registry.Instance, policy receivedPolicy) *serviceData {
	empty := &serviceData{service: service, policy: policy}
	return empty.next(index, roster.ListOf(instances))
}

// next returns a version that has other instances than d.
func (d *serviceData) next(index uint64, instances roster.List) *serviceData {
	next := &serviceData{
		service:    d.service,
		index:      index,
		instances:  instances,
		healthy:    d.healthy,
		policy:     d.policy,
		cluster:    d.cluster,
		validUntil: math.MaxUint64,
	}
	for _, c := range instances.Since(d.instances) {
		if c.Old != nil && c.Old.Discoverable() {
			next.healthy--
		}
		if c.New != nil && c.New.Discoverable() {
			next.healthy++
		}
	}
	return next
}

// discover returns the result of [Client.Discover].
func (d *serviceData) discover() ([]registry.Instance, error) {
	switch {
	case len(d.instances) == 0:
		return nil, fmt.Errorf("%w: %q", registry.ErrServiceNotFound, d.service)
	case d.healthy == 0:
		return nil, registry.NoHealthyInstances(d.service, len(d.instances), d.instances[0])
	}
	healthy := make([]registry.Instance, d.healthy)
	n := 0
	for _, i := range d.instances {
		if i.Discoverable() {
			healthy[n] = *i
			n++
		}
	}
	return healthy, nil
}

// inRegistry returns the version that the registry has, to which deltas and checksums refer.
func (d *serviceData) inRegistry() *serviceData { return cmp.Or(d.reported, d) }

// update returns the version after a delta, which never changes the policy.
func (d *serviceData) update(change api.Delta) *serviceData {
	return d.next(change.Index, d.instances.With(change.Removed, change.Upserted))
}

// checksum returns the service's part of the checksum in an [api.Bookmark].
func (d *serviceData) checksum() uint32 {
	sum := api.PolicyChecksum(d.policy.decoded)
	for _, i := range d.instances {
		sum += api.InstanceChecksum(i)
	}
	return sum
}

// copySnapshot returns a snapshot that the caller may change.
func (d *serviceData) copySnapshot() registry.Snapshot {
	s := registry.Snapshot{Service: d.service, Index: d.index, Policy: d.policy.decoded}
	if len(d.instances) > 0 {
		s.Instances = valuesOf(d.instances)
	}
	return s
}

// shareSnapshot returns a snapshot that the caller must not change.
func (d *serviceData) shareSnapshot() roster.Snapshot {
	return roster.Snapshot{Instances: d.instances, Policy: d.policy.decoded}
}
