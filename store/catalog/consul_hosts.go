package catalog

import (
	"fmt"
	"slices"

	"github.com/musterhq/muster/internal/registry/consulhost"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

// The instances of Consul's API depend on the record of their host; see package consulhost. If
// watchers see a change of the record, the instances on the host change at the same index. So all
// APIs show the same status, and the index of a service covers its hosts.

// HostRecord returns the record of a host, or nil.
func (s *State) HostRecord(host string) *registry.Instance {
	if hosts := s.Service(registry.HostService); hosts != nil {
		return hosts.Get(consulhost.RecordID(host))
	}
	return nil
}

// HostOutputs counts the changes of hosts that have only changed the output of a check.
// The count is not stored, so only the counts of states in one process can be compared.
func (s *State) HostOutputs() uint64 { return s.hostOutputs }

// checkHosts returns a [registry.ErrPreconditionFailed] if the changes would leave two instances
// with one of Consul's IDs on a host, or an instance on a named host without a record. Only a
// concurrent write causes that.
func (t *Txn) checkHosts(changes []operation.Change) error {
	for _, c := range changes {
		if t.conflictsOnHost(c, changes) {
			host := consulhost.Of(c.Instance())
			return fmt.Errorf("%w: host %q was modified concurrently", registry.ErrPreconditionFailed, host)
		}
	}
	return nil
}

// conflictsOnHost does the checks of [Txn.checkHosts] for c, which is one of the changes of a
// write.
func (t *Txn) conflictsOnHost(c operation.Change, changes []operation.Change) bool {
	i := c.Instance()
	if i == nil || i.Consul == nil {
		return false
	}
	register, registers := c.Op.(operation.Register)
	if register.HostIndex != 0 && t.hostChangedSince(register.HostIndex, c) {
		return true
	}

	host := consulhost.Of(i)
	if i.Service == registry.HostService {
		removesNamedHost := c.New == nil && consulhost.IsNamed(host)
		return removesNamedHost && t.othersRemain(changes, i, byHost, host)
	}
	if !registers {
		return false
	}
	if t.othersRemain(changes, i, byConsulID, i.Consul.ID, host) {
		return true
	}
	return consulhost.IsNamed(host) && !t.existsAfter(changes, registry.HostService, consulhost.RecordID(host))
}

// existsAfter reports whether an instance would exist after changes that are not stored yet.
func (t *Txn) existsAfter(changes []operation.Change, service, id string) bool {
	for _, c := range changes {
		if hasNames(c.Instance(), service, id) {
			return c.New != nil
		}
	}
	return t.Instance(service, id) != nil
}

// othersRemain reports whether a stored instance other than i has a lookup key that begins with the
// parts, and would still exist after the changes.
func (t *Txn) othersRemain(changes []operation.Change, i *registry.Instance, parts ...string) bool {
	for key := range find(t.next.lookups, parts...) {
		service, id := instanceOfKey(key)
		if !hasNames(i, service, id) && t.existsAfter(changes, service, id) {
			return true
		}
	}
	return false
}

// hasNames reports whether i, which may be nil, is the instance with a service and an ID.
func hasNames(i *registry.Instance, service, id string) bool {
	return i != nil && i.Service == service && i.ID == id
}

// hostChangedSince implements [operation.Register.HostIndex].
func (t *Txn) hostChangedSince(index uint64, c operation.Change) bool {
	host := consulhost.Of(c.New)
	if c.New.Service != registry.HostService {
		record := t.hostRecord(host)
		recordChanged := record != nil && record.ModifyIndex > index
		return c.Old == nil && recordChanged
	}
	return slices.ContainsFunc(t.onHost(host), func(i *registry.Instance) bool { return i.CreateIndex > index })
}

// hostRecord is like [State.HostRecord] for the current version in the transaction.
func (t *Txn) hostRecord(host string) *registry.Instance {
	return t.Instance(registry.HostService, consulhost.RecordID(host))
}

// onItsHost returns the new version of the instance in a visible change, with the address, the
// status and the maintenance that it inherits from its host.
func (t *Txn) onItsHost(c operation.Change, at registry.Revision) *registry.Instance {
	if c.New == nil || c.New.Service == registry.HostService {
		return c.New
	}
	if t.current(registry.HostService) == nil && t.next.hostMaintenances.Len() == 0 {
		return c.New
	}

	next := t.inheritFromHost(c.New, at)
	if c.Old == nil {
		return next
	}

	// The operation may have changed the status, and the host may have changed it back.
	// Then the old time still holds.
	if c.Old.Status == next.Status && c.Old.Maintenance.Enabled == next.Maintenance.Enabled {
		next.StatusSince = c.Old.StatusSince
	}
	return next
}

// inheritFromHost returns a copy of an instance that follows its host, and is modified at a
// revision.
func (t *Txn) inheritFromHost(i *registry.Instance, at registry.Revision) *registry.Instance {
	follow := operation.FollowHost{MaintenanceFor: t.next.MaintenanceFor}
	if i.Consul != nil {
		follow.Record = t.hostRecord(i.Consul.Host)
	}
	next, _ := follow.Next(i, at) // can't fail
	return next
}

// RestoreOnItsHost is like [Txn.Restore] for an instance that comes from another state than its
// host. The record and the maintenance of the host must be stored already.
func (t *Txn) RestoreOnItsHost(i *registry.Instance, at registry.Revision) {
	t.Restore(t.inheritFromHost(i, at))
}

// followHost updates the instances on a host after a change of its record.
// It ignores other changes.
func (t *Txn) followHost(c operation.Change, at registry.Revision) {
	record := c.Instance()
	if record.Service != registry.HostService || record.Consul == nil {
		return
	}
	if !c.Visible() {
		sameOutput := func(a, b registry.Check) bool {
			return a.Output == b.Output && a.Reason == b.Reason && a.HoldTime == b.HoldTime
		}
		if !slices.EqualFunc(c.Old.Checks, c.New.Checks, sameOutput) {
			t.next.hostOutputs++
		}
		return
	}
	for _, old := range t.onHost(record.Consul.Host) {
		op := operation.FollowHost{
			Service:        old.Service,
			ID:             old.ID,
			Record:         c.New,
			MaintenanceFor: t.next.MaintenanceFor,
		}
		next, _ := op.Next(old, at) // can't fail
		t.applyChange(operation.Change{Old: old, New: next, Op: op}, at.Index)
	}
}

// onHost is like [State.OnHost] for the current versions in the transaction.
func (t *Txn) onHost(host string) (instances []*registry.Instance) {
	for key := range find(t.next.lookups, byHost, host) {
		instances = append(instances, t.Instance(instanceOfKey(key)))
	}
	return instances
}

// IndirectChanges returns how many other instances an operation may change, because it changes the
// record of their host.
func (s *State) IndirectChanges(op operation.Operation) (count int) {
	service, id := op.Target()
	if service != registry.HostService {
		return 0
	}
	record, _ := s.Instance(service, id)
	if register, registers := op.(operation.Register); registers {
		record = &register.Instance
	}
	if record == nil {
		return 0
	}
	for range find(s.lookups, byHost, consulhost.Of(record)) {
		count++
	}
	return count
}
