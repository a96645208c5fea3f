package node

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/registry/consulhost"
	"github.com/musterhq/muster/registry"
)

// Services of different tenants can share a host of Consul's API. These rules keep a tenant from
// changing or learning anything about another one through the host. TestTenantsAreApart in package
// http/consul checks them with random calls.

// authorizeUnnamedService is like [Node.authorize] for a service that the caller has not named.
// The error does not reveal a hidden name.
func (v View) authorizeUnnamedService(permission auth.Permission, service string) error {
	if service == registry.HostService || v.mayRead(service) {
		return v.node.authorize(v.caller, permission, service)
	}
	detail := fmt.Sprintf("this ID or host is in use by another service; choose a different ID or host name "+
		"(the request needs the %s permission for the other service)", permission)
	return v.node.refuse(v.caller, api.NewProblem(api.CodeForbidden, detail))
}

// authorize checks the permissions for a draft.
func (e *Edit) authorize(d *draft, changes bool) error {
	i := cmp.Or(d.next, d.old)
	host := e.Hosts.withKey(consulhost.Of(i))
	if i.Service == registry.HostService {
		if !changes && len(d.putChecks) == 0 {
			return nil
		}
		return e.authorizeRecord(d, host)
	}

	if err := e.Hosts.view.authorizeUnnamedService(auth.Write, i.Service); err != nil {
		return err
	}

	onOtherHost := host.Key != e.Hosts.OfCaller().Key
	wasConsulInstance := d.old != nil && d.old.Consul != nil
	becomesConsulInstance := d.next != nil && !wasConsulInstance
	if onOtherHost && becomesConsulInstance {
		return e.authorizeNewInstance(host)
	}
	return nil
}

// IsMachine reports whether applications can register from a host.
// Other hosts are only names in the catalog.
func (h Host) IsMachine() bool { return h.Member != nil || !consulhost.IsNamed(h.Key) }

// authorizeRecord checks a change to the record of a host. The checks of a host, and the whole
// record of a machine, also apply to instances that other clients register later. So changing them
// needs the permission to write all hosts. A client that may write all services on a named host may
// change the description of that host.
func (e *Edit) authorizeRecord(d *draft, host Host) error {
	v := e.Hosts.view
	old := cmp.Or(d.old, d.next)

	mayWriteHosts := v.node.allows(v.caller, auth.Write, registry.HostService)
	onlyReads := v.caller.token == nil || len(v.caller.token.Permissions.Write) == 0
	hasChecks := host.hasChecks() || len(d.putChecks) > 0
	appliesToOthers := host.IsMachine() || hasChecks
	needsAllHosts := onlyReads || appliesToOthers
	if needsAllHosts && !mayWriteHosts {
		return v.authorizeUnnamedService(auth.Write, registry.HostService)
	}

	keepsAddress := d.next == nil || d.next.Address == old.Address
	if mayWriteHosts && keepsAddress {
		return nil // Only a new address redirects the calls to the services on the host.
	}
	for i := range v.state.OnHost(host.Key) {
		if err := v.authorizeUnnamedService(auth.Write, i.Service); err != nil {
			return err
		}
	}

	// The nodes will run the existing checks of the host against its new address.
	return v.node.authorizeChecks(v.caller, &registry.Instance{Checks: old.Checks})
}

// authorizeNewInstance checks a new instance on a host other than the caller's. On a machine, the
// instance would take an ID away from the applications there. The instance also makes its host
// visible to the caller, and that must reveal nothing. So a stored host that the caller can't see
// needs the permission to read all hosts, unless it has no checks and the call itself sets its
// address and metadata.
func (e *Edit) authorizeNewInstance(host Host) error {
	if host.IsMachine() {
		return e.Hosts.view.authorizeUnnamedService(auth.Write, registry.HostService)
	}
	described := slices.ContainsFunc(e.drafts, func(d *draft) bool {
		return d.next != nil && d.next.Service == registry.HostService
	})
	overwritesAll := described && !host.hasChecks()
	revealsNothing := !host.isStored() || overwritesAll
	if _, visible := e.Hosts.Visible(host); visible || revealsNothing {
		return nil
	}
	return e.Hosts.view.authorizeUnnamedService(auth.Read, registry.HostService)
}
