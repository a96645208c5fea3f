package catalog

import (
	"slices"

	"github.com/musterhq/muster/internal/operation"
	"github.com/musterhq/muster/registry"
)

// The instances of Consul's API depend on the record of their host; see [registry.HostService]. Every change of the record changes
// them at the same index. So all APIs show the same status, and the version of a service decides what Consul's API shows of it.

// HostRecord returns the record of a host, or nil.
func (s *State) HostRecord(host string) *registry.Instance {
	if hosts := s.Service(registry.HostService); hosts != nil {
		return hosts.Get(registry.ConsulInstanceID(registry.HostRecordID, host))
	}
	return nil
}

// onItsHost returns the new version of a visible change. A registration gets the status and the address of its host.
func (t *Txn) onItsHost(c operation.Change, at registry.Revision) *registry.Instance {
	if _, registers := c.Op.(operation.Register); !registers || c.New.Consul == nil || c.New.Service == registry.HostService {
		return c.New
	}
	next := at.SetHost(c.New, t.Instance(registry.HostService, registry.ConsulInstanceID(registry.HostRecordID, c.New.Consul.Host)))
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
	if !c.Visible() && slices.EqualFunc(c.Old.Checks, c.New.Checks, func(a, b registry.Check) bool { return a.Output == b.Output }) {
		return // Only a TTL was restarted.
	}
	for _, key := range slices.Collect(find(t.next.lookups, byHost, record.Consul.Host)) {
		op := operation.FollowHost{Service: key[2], ID: key[3], Record: c.New}
		old := t.Instance(op.Target())
		next, _ := op.Next(old, at) // can't fail
		t.applyChange(operation.Change{Old: old, New: next, Op: op}, at.Index)
	}
}
