package node

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registry"
)

// Maintenances returns all instances in maintenance, including deregistered ones, and the hosts in
// maintenance if the caller may read all hosts.
func (v View) Maintenances() api.MaintenanceList {
	all := []api.MaintenanceEntry{}
	for s := range v.Services() {
		if s.Healthy() == s.Len() {
			continue
		}
		for i := range s.Instances() {
			if m := i.Maintenance; m.Enabled {
				all = append(all, api.MaintenanceEntry{
					Service:    i.Service,
					ID:         i.ID,
					Reason:     m.Reason,
					Host:       m.Host,
					Registered: true,
				})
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
	if v.node.allows(v.caller, auth.Read, registry.HostService) {
		for m := range v.state.HostMaintenances() {
			list.Hosts = append(list.Hosts, m.Maintenance())
		}
	}
	return list
}
