package catalog

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/registry/consulhost"
	"github.com/musterhq/muster/registry/operation"
)

// The instances of Consul's API depend on the record of their host; see package consulhost. A change of the record that
// watchers would see changes them at the same index. So all APIs show the same status, and the index of a service
// covers its hosts. The maintenance of a host also changes all other instances at its address.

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

// hostRecord implements [consulhost.Records].
func (t *Txn) hostRecord(host string) *registry.Instance {
	return t.Instance(registry.HostService, consulhost.RecordID(host))
}

// onItsHost returns the new version of a visible change, with what it gets from the records of hosts.
func (t *Txn) onItsHost(c operation.Change, at registry.Revision) *registry.Instance {
	if c.New == nil || c.New.Service == registry.HostService || t.current(registry.HostService) == nil {
		return c.New
	}
	next := consulhost.Apply(at, c.New, t.hostRecord)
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
	host := record.Consul.Host
	records := func(of string) *registry.Instance {
		if of == host {
			return c.New // Do not decode it for each instance.
		}
		return t.hostRecord(of)
	}
	affected := t.onHost
	if consulhost.MaintenanceOf(c.Old) != consulhost.MaintenanceOf(c.New) {
		affected = t.OnMachine
	}
	for _, old := range affected(host) {
		op := operation.FollowHost{Service: old.Service, ID: old.ID, Records: records}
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

// OnMachine returns the instances of Consul's API on a host, and all others that have the host as their address, sorted
// by service. It searches the whole registry: only a maintenance needs it, and a lookup by address would cost memory
// for each instance.
func (t *Txn) OnMachine(host string) (instances []*registry.Instance) {
	names := slices.AppendSeq(t.base.services.Keys(), maps.Keys(t.services))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		for r := range values(t.current(name).instances) {
			if name == registry.HostService || !strings.Contains(string(r), host) { // The encoding contains every string as it is.
				continue
			}
			if i := r.decode(); i.Address == host || consulhost.Of(i) == host {
				instances = append(instances, i)
			}
		}
	}
	return instances
}

// IndirectChanges returns how many other instances an operation may change, because it changes the record of their
// host. For a maintenance, all instances count, because all are searched.
func (s *State) IndirectChanges(op operation.Operation) (count int) {
	service, id := op.Target()
	if service != registry.HostService {
		return 0
	}
	old, _ := s.Instance(service, id)
	if next, err := op.Next(old, registry.Revision{}); err == nil && consulhost.MaintenanceOf(old) != consulhost.MaintenanceOf(next) {
		return s.Len()
	} else if record := cmp.Or(old, next); record != nil {
		for range find(s.lookups, byHost, consulhost.Of(record)) {
			count++
		}
	}
	return count
}
