package consul

import (
	"net/http"
	"time"

	"github.com/musterhq/muster/internal/registry/consulhost"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// Consul keeps the maintenance of a host as the critical check _node_maintenance. Muster has a
// record for it, and never stores that check. This file translates between the two.

// hostDrain is how long agent/maintenance waits until the callers of the host's instances have seen
// the maintenance. It is short, because Consul's clients expect no wait.
const hostDrain = 3 * time.Second

// setHostMaintenance starts or ends the maintenance of the caller's host.
func setHostMaintenance(c *call) (Response, error) {
	m, err := c.maintenance()
	if err == nil {
		_, err = c.node.SetHostMaintenance(c.request.Context(), c.caller, "", m, hostDrain)
	}
	return Response{Status: http.StatusOK}, err
}

// showHostMaintenance returns the check of a host that is in maintenance.
func showHostMaintenance(host node.Host) wireCheck {
	return wireCheck{
		Node:        nameOf(host),
		CheckID:     consulhost.MaintenanceCheck,
		Name:        "Node Maintenance Mode",
		Status:      critical,
		Notes:       host.Maintenance.Reason,
		Type:        maintenance,
		CreateIndex: host.Maintenance.CreateIndex,
		ModifyIndex: host.Maintenance.ModifyIndex,
	}
}

// putCheck adds a check to an instance or to the record of a host. A host's check with the ID
// _node_maintenance is not added. It starts the maintenance of the host, whatever its status is,
// and its notes become the reason.
func putCheck(e *node.Edit, owner *registry.Instance, check registry.Check) {
	if owner.Service == registry.HostService && check.Name == consulhost.MaintenanceCheck {
		e.StartHostMaintenance(e.Hosts.Of(owner), asReason(check.Consul.Notes))
		return
	}
	e.PutCheck(owner, check)
}

// deregisterMaintenanceCheck ends the maintenance of the caller's host. As for any other check, it
// is an error if the check does not exist.
func deregisterMaintenanceCheck(c *call) (Response, error) {
	return c.edit(func(e *node.Edit) error {
		host := e.Hosts.OfCaller()
		if host.Maintenance == nil {
			return c.unknownCheck()
		}
		e.EndHostMaintenance(host)
		return nil
	})
}
