package node

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/registry/consulhost"
)

// Services of different tenants can share a host of Consul's API. These rules keep a tenant from changing or learning
// anything about another one through the host. TestTenantsAreApart in package http/consul checks them with random
// calls.

// authorizeFound is like [Node.authorize] for a service that the caller has not named.
// The error does not reveal a hidden name.
func (v View) authorizeFound(permission auth.Permission, service string) error {
	if service == registry.HostService || v.mayRead(service) {
		return v.node.authorize(v.caller, permission, service)
	}
	detail := fmt.Sprintf("the call needs %s on another service, which uses this ID or host; choose another ID or name", permission)
	return v.node.refuse(v.caller, api.NewProblem(api.CodeForbidden, detail))
}

// authorize checks the permissions for a draft.
func (e *Edit) authorize(d *draft, changes bool) error {
	v, i := e.Hosts.view, cmp.Or(d.next, d.old)
	switch host := e.Hosts.withKey(consulhost.Of(i)); {
	case i.Service == registry.HostService && !changes && len(d.putChecks) == 0:
		return nil
	case i.Service == registry.HostService:
		return e.authorizeRecord(d, host)
	case host.Key != e.Hosts.OfCaller().Key && d.next != nil && (d.old == nil || d.old.Consul == nil):
		return cmp.Or(v.authorizeFound(auth.Write, i.Service), e.authorizeNewInstance(host))
	default:
		return v.authorizeFound(auth.Write, i.Service)
	}
}

// IsMachine reports whether applications can register from a host. Other hosts are only names in the catalog.
func (h Host) IsMachine() bool { return h.Member != nil || !consulhost.IsNamed(h.Key) }

// authorizeRecord checks a change of a host. Checks, and the record of a machine, also apply to instances that others
// register later. So they need the permission for all hosts. A client that may write all services on a named host may
// change its description.
func (e *Edit) authorizeRecord(d *draft, host Host) error {
	v, old := e.Hosts.view, cmp.Or(d.old, d.next)
	mayWriteHosts := v.node.allows(v.caller, auth.Write, registry.HostService)
	onlyReads := v.caller.token == nil || len(v.caller.token.Permissions.Write) == 0
	hasChecks := host.hasChecks() || len(d.putChecks) > 0
	appliesToOthers := host.IsMachine() || hasChecks
	if !mayWriteHosts && (onlyReads || appliesToOthers) {
		return v.authorizeFound(auth.Write, registry.HostService)
	}
	if mayWriteHosts && (d.next == nil || d.next.Address == old.Address) {
		return nil // Only a new address redirects the calls to the services on the host.
	}
	for i := range v.state.OnHost(host.Key) {
		if err := v.authorizeFound(auth.Write, i.Service); err != nil {
			return err
		}
	}
	return v.node.authorizeChecks(v.caller, &registry.Instance{Checks: old.Checks}) // They go to the new address.
}

// authorizeNewInstance checks a new instance on another host than the caller's. On a machine, it would take an ID from
// the applications there. It also makes its host visible, which must reveal nothing: the caller sees the host already,
// or the call itself sets the host's address and metadata, and the host has no checks.
func (e *Edit) authorizeNewInstance(host Host) error {
	if host.IsMachine() {
		return e.Hosts.view.authorizeFound(auth.Write, registry.HostService)
	}
	described := slices.ContainsFunc(e.drafts, func(d *draft) bool { return d.next != nil && d.next.Service == registry.HostService })
	revealsNothing := !host.isStored() || (described && !host.hasChecks())
	if _, visible := e.Hosts.Visible(host); visible || revealsNothing {
		return nil
	}
	return e.Hosts.view.authorizeFound(auth.Read, registry.HostService)
}
