package operation

import (
	"github.com/musterhq/muster/internal/registry/consulhost"
	"github.com/musterhq/muster/registry"
)

// The log does not carry the operations in this file.
// The catalog applies them together with the change of a host.

// FollowHostMaintenance updates an instance after the maintenance of its host has started, changed
// or ended.
type FollowHostMaintenance struct {
	Service, ID string
	Maintenance registry.Maintenance // the maintenance that the instance has afterwards
}

// Target returns the instance on the host.
func (f FollowHostMaintenance) Target() (service, id string) { return f.Service, f.ID }

// Validate always fails, because the log must not contain this operation.
func (FollowHostMaintenance) Validate() error { return errFollowsFromHost() }

// Next implements [Operation].
func (f FollowHostMaintenance) Next(old *registry.Instance, at registry.Revision) (*registry.Instance, error) {
	next := *old
	next.Maintenance = f.Maintenance
	at.MarkModified(old, &next)
	return &next, nil
}

// FollowHost updates an instance after the record of its host in Consul's API has changed; see
// package consulhost.
type FollowHost struct {
	Service, ID string
	Record      *registry.Instance // nil if the host has none

	// MaintenanceFor returns the maintenance that an instance must have. The record can give the
	// instance another address, and that address may be in maintenance.
	MaintenanceFor func(*registry.Instance) registry.Maintenance
}

// Target returns the instance on the host.
func (f FollowHost) Target() (service, id string) { return f.Service, f.ID }

// Validate always fails, because the log must not contain this operation.
func (FollowHost) Validate() error { return errFollowsFromHost() }

// Next implements [Operation].
func (f FollowHost) Next(old *registry.Instance, at registry.Revision) (*registry.Instance, error) {
	next := *old
	consulhost.Apply(&next, f.Record)
	next.Maintenance = f.MaintenanceFor(&next)
	at.MarkModified(old, &next)
	return &next, nil
}

func errFollowsFromHost() error {
	return invalid("operation", "cannot be submitted by a client; the server generates it when a host changes")
}
