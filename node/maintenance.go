package node

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/registry/consulhost"
)

// SetHostMaintenance starts or ends the maintenance of a host, which is an address, a name, or "" for the caller's
// host. It covers all instances on the host or at its address, also later ones. Then it waits up to drain for their
// callers; see [WriteRequest.Drain]. It has the errors of [Node.Write], and may be repeated.
func (n *Node) SetHostMaintenance(
	ctx context.Context, caller Caller, name string, m registry.Maintenance, drain time.Duration,
) (result api.HostMaintenanceResponse, err error) {
	if err := cmp.Or(n.authorize(caller, auth.Write, registry.HostService), m.Validate(), WriteRequest{Drain: drain}.validate()); err != nil {
		return result, err
	}
	err = n.Edit(ctx, caller, func(e *Edit) error {
		host := e.Hosts.OfCaller()
		if name != "" {
			host = e.Hosts.Named(name)
		}
		if host.Member != nil {
			host = e.Hosts.withKey(canonicalHost(host.Address)) // Several members can share a machine.
		}
		result.Host = host.Key
		e.setHostMaintenance(host, m)
		return nil
	})
	if err != nil {
		return result, err
	}
	view, err := n.readBeforeWrite(ctx, caller)
	if err != nil {
		return result, fault.Unknown(err) // The write has succeeded.
	}
	var services []string
	for _, i := range view.state.Txn().OnMachine(result.Host) {
		services = append(services, i.Service)
	}
	result.Index, result.Instances = view.Index(), len(services)
	if drain > 0 && m.Enabled {
		result.DrainResult = n.drain(ctx, slices.Compact(services), result.Index, drain)
	}
	return result, nil
}

// setHostMaintenance stores the maintenance of a host as Consul does: as a critical check.
func (e *Edit) setHostMaintenance(host Host, m registry.Maintenance) {
	record := e.Record(host)
	if m.Enabled {
		e.PutCheck(record, registry.Check{
			Name: consulhost.MaintenanceCheck, Type: registry.CheckTTL, Status: registry.Unhealthy,
			Consul: &registry.ConsulCheck{Name: "Node Maintenance Mode", Notes: m.Reason, Details: `{"Type":"maintenance"}`},
		})
		return
	}
	e.removeCheck(record, consulhost.MaintenanceCheck)
	if record.Consul.Details == "" && len(record.Checks) == 0 && len(slices.Collect(e.Hosts.view.state.OnHost(host.Key))) == 0 {
		e.Deregister(record) // It only existed for the maintenance.
	}
}

// Maintenances returns all instances in maintenance, including deregistered ones, and the hosts if the caller may read
// all.
func (v View) Maintenances() api.MaintenanceList {
	all := []api.MaintenanceEntry{}
	for s := range v.Services() {
		if s.Healthy() == s.Len() {
			continue
		}
		for i := range s.Instances() {
			if m := i.Maintenance; m.Enabled {
				all = append(all, api.MaintenanceEntry{Service: i.Service, ID: i.ID, Reason: m.Reason, Host: m.Host, Registered: true})
			}
		}
	}
	now := registry.TimeOf(time.Now())
	for _, m := range v.state.Retained() {
		if now < m.Until && v.node.mayList(v.caller.withoutPublic(), m.Service) {
			all = append(all, api.MaintenanceEntry{Service: m.Service, ID: m.ID, Reason: m.Reason, Until: m.Until})
		}
	}
	slices.SortFunc(all, func(a, b api.MaintenanceEntry) int {
		return cmp.Or(strings.Compare(a.Service, b.Service), strings.Compare(a.ID, b.ID))
	})
	list := api.MaintenanceList{Index: v.Index(), Instances: all}
	for _, host := range v.Hosts().MembersAndRecords() {
		if m := consulhost.MaintenanceOf(host.Record); m.Enabled {
			list.Hosts = append(list.Hosts, m)
		}
	}
	return list
}
