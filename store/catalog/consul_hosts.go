package catalog

import (
	"fmt"
	"slices"

	"github.com/musterhq/muster/internal/consulhost"
	"github.com/musterhq/muster/internal/operation"
	"github.com/musterhq/muster/registry"
)

// The instances of Consul's API depend on the record of their host; see package consulhost. A change of the record that
// watchers would see changes them at the same index. So all APIs show the same status, and the index of a service covers its hosts.

// HostRecord returns the record of a host, or nil.
func (s *State) HostRecord(host string) *registry.Instance {
	if hosts := s.Service(registry.HostService); hosts != nil {
		return hosts.Get(consulhost.RecordID(host))
	}
	return nil
}

// HostOutputs counts the changes of hosts that have only changed the output of a check. Only states of one process are comparable.
func (s *State) HostOutputs() uint64 { return s.hostOutputs }

// checkHosts returns a [registry.ErrPreconditionFailed] if the changes would leave two instances with one of Consul's IDs on a host,
// or an instance on a named host without a record. Only a concurrent write causes that.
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
		_, registers := c.Op.(operation.Register)
		switch {
		case i == nil || i.Consul == nil:
		case i.Service == registry.HostService:
			conflict = c.New == nil && consulhost.IsNamed(consulhost.Of(i)) && othersRemain(i, byHost, consulhost.Of(i))
		case registers:
			conflict = othersRemain(i, byConsulID, i.Consul.ID, consulhost.Of(i)) ||
				consulhost.IsNamed(consulhost.Of(i)) && !existsAfter(registry.HostService, consulhost.RecordID(consulhost.Of(i)))
		}
		if conflict {
			return fmt.Errorf("%w: another write has changed the host %q", registry.ErrPreconditionFailed, consulhost.Of(i))
		}
	}
	return nil
}

// onItsHost returns the new version of a visible change. A registration gets the status and the address of its host.
func (t *Txn) onItsHost(c operation.Change, at registry.Revision) *registry.Instance {
	if _, registers := c.Op.(operation.Register); !registers || c.New.Consul == nil || c.New.Service == registry.HostService {
		return c.New
	}
	next := consulhost.ApplyRecord(at, c.New, t.Instance(registry.HostService, consulhost.RecordID(c.New.Consul.Host)))
	if old := c.Old; old != nil && old.Status == next.Status {
		next.StatusSince = old.StatusSince // The registration alone may have had another status.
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
	for _, key := range slices.Collect(find(t.next.lookups, byHost, record.Consul.Host)) {
		op := operation.FollowHost{Service: key[2], ID: key[3], Record: c.New}
		old := t.Instance(op.Target())
		next, _ := op.Next(old, at) // can't fail
		t.applyChange(operation.Change{Old: old, New: next, Op: op}, at.Index)
	}
}
