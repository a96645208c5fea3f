package node

import (
	"slices"
	"strings"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/registry/consulhost"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

// Register registers an instance with [registry.Instance.Consul], and sets its ID. It replaces the
// instance that has Consul's ID on the same host, even one of another service. With keepChecks, the
// instance keeps those of its old checks that the new registration does not name.
func (e *Edit) Register(i registry.Instance, keepChecks bool) error {
	i = i.Normalize()
	if i.Service == registry.HostService {
		return invalid("service", "%q is reserved for host records", i.Service)
	}
	if err := e.Hosts.view.node.authorize(e.Hosts.view.caller, auth.Write, i.Service); err != nil {
		return err
	}

	i.ID = consulhost.IDOf(&i)
	checks := i.Checks
	i.Checks = nil
	for old := range e.Hosts.view.state.WithConsulID(i.Consul.ID, i.Consul.Host) {
		i.Consul.Agent = i.Consul.Agent || old.Consul.Agent
		if keepChecks {
			i.Checks = slices.Clone(old.Checks)
		}
		e.Deregister(old)
	}

	// The loop has deregistered all exact matches, so an instance that remains has the Consul ID in
	// another spelling.
	old := e.draftOf(i.Service, i.ID).next
	replacesOtherSpelling := old != nil && old.Consul != nil
	if replacesOtherSpelling && keepChecks {
		// The client will no longer report to the checks that are named after the old spelling.
		i.Checks = slices.DeleteFunc(old.Checks, func(c registry.Check) bool {
			return strings.HasPrefix(c.Name, "service:"+old.Consul.ID)
		})
	}

	if host := e.Hosts.withKey(consulhost.Of(&i)); host.Member != nil && consulhost.IsNamed(host.Key) {
		// With a record, the host keeps its address if the member is removed from the cluster.
		e.Record(host).Address = host.Address
	}
	e.draftOf(i.Service, i.ID).next = &i
	for _, c := range checks {
		e.PutCheck(&i, c)
	}
	return nil
}

// Deregister removes an instance.
func (e *Edit) Deregister(i *registry.Instance) { e.draftOf(i.Service, i.ID).next = nil }

// SetMaintenance starts or ends the maintenance of an instance.
func (e *Edit) SetMaintenance(i *registry.Instance, m registry.Maintenance) {
	e.updates = append(e.updates, operation.SetMaintenance{Service: i.Service, ID: i.ID, Maintenance: m})
}

// StartHostMaintenance starts the maintenance of a host, or changes its reason. An edit can change
// the maintenance of only one host.
func (e *Edit) StartHostMaintenance(host Host, reason string) {
	next := registry.Maintenance{Enabled: true, Reason: reason}
	e.hostMaintenance = &hostMaintenanceDraft{host: host.Key, next: next}
}

// EndHostMaintenance ends the maintenance of a host, if it has one.
func (e *Edit) EndHostMaintenance(host Host) {
	if host.Maintenance != nil {
		e.hostMaintenance = &hostMaintenanceDraft{host: host.Key}
	}
}

// Instance returns the instance with one of Consul's IDs on a host as this edit has it, or nil.
func (e *Edit) Instance(host Host, id string) *registry.Instance {
	for _, d := range e.drafts {
		i := d.next
		if i == nil || i.Service == registry.HostService {
			continue
		}
		onHost := i.Consul != nil && consulhost.Of(i) == host.Key
		if onHost && i.Consul.ID == id {
			return i
		}
	}
	for i := range e.Hosts.view.state.WithConsulID(id, host.Key) {
		return i
	}
	return nil
}

// PutCheck adds a check to an instance or to the record of a host.
// It replaces the check with the same name on this host.
func (e *Edit) PutCheck(i *registry.Instance, c registry.Check) {
	for other := range e.Hosts.view.state.WithCheck(c.Name, consulhost.Of(i)) {
		if other.Service != i.Service || other.ID != i.ID {
			e.removeCheck(other, c.Name)
		}
	}
	d := e.draftOf(i.Service, i.ID)
	d.putChecks = append(d.putChecks, c)
	if same := d.next.Check(c.Name); same != nil {
		*same = c
	} else {
		d.next.Checks = append(d.next.Checks, c)
	}
}

// RemoveCheck removes the check with a name from a host or its instances, if there is one.
func (e *Edit) RemoveCheck(host Host, name string) {
	for i := range e.Hosts.view.state.WithCheck(name, host.Key) {
		e.removeCheck(i, name)
	}
}

func (e *Edit) removeCheck(i *registry.Instance, name string) {
	if next := e.draftOf(i.Service, i.ID).next; next != nil {
		next.Checks = slices.DeleteFunc(next.Checks, func(c registry.Check) bool { return c.Name == name })
	}
}

// Record returns the record of a host, and creates it if there is none.
func (e *Edit) Record(host Host) *registry.Instance {
	id := consulhost.RecordID(host.Key)
	d := e.draftOf(registry.HostService, id)
	if d.next == nil {
		d.next = &registry.Instance{
			Service: registry.HostService,
			ID:      id,
			Address: host.Address,
			Consul:  &registry.Consul{Host: host.Key, ID: consulhost.RecordConsulID},
		}
	}
	return d.next
}

// SetRecord sets what a client of the catalog says about a host, and returns the host.
// A member keeps its own description.
func (e *Edit) SetRecord(host Host, address string, metadata map[string]string, details string) (Host, error) {
	if host.Member != nil {
		return host, nil
	}
	// A host that is named by an IP address must keep that address. Otherwise a client could
	// redirect the calls to instances that register from that address later.
	if !consulhost.IsNamed(host.Key) && canonicalHost(address) != host.Key {
		return host, invalid("address", "must be %s to match the node name", host.Key)
	}
	record := e.Record(host)
	record.Address = address
	record.Metadata = metadata
	record.Consul.Details = details
	host.Address = address
	return host, nil
}

// RemoveHost removes the record of a host and its instances of Consul's API, and ends its
// maintenance.
func (e *Edit) RemoveHost(host Host) {
	for i := range e.Hosts.view.state.OnHost(host.Key) {
		e.drafts = append(e.drafts, &draft{old: i})
	}
	e.drafts = append(e.drafts, &draft{old: host.Record})
	e.EndHostMaintenance(host)
}
