package catalog

import (
	"fmt"
	"slices"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/registry/consulhost"
	"github.com/musterhq/muster/registry/operation"
)

// The instances of Consul's API depend on the record of their host; see package consulhost. A change of the record that
// watchers would see changes them at the same index. So all APIs show the same status, and the index of a service
// covers its hosts.

// HostRecord returns the record of a host, or nil.
func (s *State) HostRecord(host string) *registry.Instance {
	if hosts := s.Service(registry.HostService); hosts != nil {
		return hosts.Get(consulhost.RecordID(host))
	}
	return nil
}

// HostOutputs counts the changes of hosts that have only changed the output of a check.
// Only states of one process are comparable.
func (s *State) HostOutputs() uint64 { return s.hostOutputs }

// checkHosts returns a [registry.ErrPreconditionFailed] if the changes would leave two instances with one of Consul's
// IDs on a host, or an instance on a named host without a record. Only a concurrent write causes that.
func (t *Txn) checkHosts(changes []operation.Change) error {
	existsAfter := func(service, id string) bool {
		for _, c := range changes {
			if i := c.Instance(); i != nil && i.Service == service && i.ID == id {
				return c.New != nil
			}
		}
		return t.Instance(service, id) != nil
	}
	othersRemain := func(i *registry.Instance, parts ...string) bool {
		for key := range find(t.next.lookups, parts...) {
			if service, id := key[len(key)-2], key[len(key)-1]; (service != i.Service || id != i.ID) && existsAfter(service, id) {
				return true
			}
		}
		return false
	}
	for _, c := range changes {
		i, conflict := c.Instance(), false
		register, registers := c.Op.(operation.Register)
		switch {
		case i == nil || i.Consul == nil:
		case register.HostIndex != 0 && t.hostChangedSince(register.HostIndex, c):
			conflict = true
		case i.Service == registry.HostService:
			conflict = c.New == nil && consulhost.IsNamed(consulhost.Of(i)) && othersRemain(i, byHost, consulhost.Of(i))
		case registers:
			conflict = othersRemain(i, byConsulID, i.Consul.ID, consulhost.Of(i)) ||
				(consulhost.IsNamed(consulhost.Of(i)) && !existsAfter(registry.HostService, consulhost.RecordID(consulhost.Of(i))))
		}
		if conflict {
			return fmt.Errorf("%w: another write has changed the host %q", registry.ErrPreconditionFailed, consulhost.Of(i))
		}
	}
	return nil
}

// hostChangedSince implements [operation.Register.HostIndex].
func (t *Txn) hostChangedSince(index uint64, c operation.Change) bool {
	host := consulhost.Of(c.New)
	if c.New.Service != registry.HostService {
		record := t.hostRecord(host)
		return c.Old == nil && record != nil && record.ModifyIndex > index
	}
	return slices.ContainsFunc(t.onHost(host), func(i *registry.Instance) bool { return i.CreateIndex > index })
}

// hostRecord is like [State.HostRecord] for the current version in the transaction.
func (t *Txn) hostRecord(host string) *registry.Instance {
	return t.Instance(registry.HostService, consulhost.RecordID(host))
}

// onItsHost returns the new version of a visible change, with what it gets from the record and the maintenance of its
// host.
func (t *Txn) onItsHost(c operation.Change, at registry.Revision) *registry.Instance {
	if c.New == nil || c.New.Service == registry.HostService {
		return c.New
	}
	if t.current(registry.HostService) == nil && t.next.hostMaintenances.Len() == 0 {
		return c.New
	}

	follow := operation.FollowHost{MaintenanceFor: t.next.MaintenanceFor}
	if c.New.Consul != nil {
		follow.Record = t.hostRecord(c.New.Consul.Host)
	}
	next, _ := follow.Next(c.New, at) // can't fail
	if old := c.Old; old != nil && old.Status == next.Status && old.Maintenance.Enabled == next.Maintenance.Enabled {
		next.StatusSince = old.StatusSince // The operation alone may have given it another status.
	}
	return next
}

// followHost updates the instances on a host after a change of its record. It ignores other changes.
func (t *Txn) followHost(c operation.Change, at registry.Revision) {
	record := c.Instance()
	if record.Service != registry.HostService || record.Consul == nil {
		return
	}
	if !c.Visible() {
		if !slices.EqualFunc(c.Old.Checks, c.New.Checks, func(a, b registry.Check) bool { return a.Output == b.Output }) {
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
		instances = append(instances, t.Instance(key[2], key[3]))
	}
	return instances
}

// IndirectChanges returns how many other instances an operation may change, because it changes the record of their
// host.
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
