package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/eligible"
	"github.com/musterhq/muster/internal/span"
	"github.com/musterhq/muster/registry"
)

// SetHostMaintenance starts or ends the maintenance of a host. The name is an address, a host's
// name, or "" for the caller's host. The maintenance covers all instances on the host or at its
// address, including instances that register later. After it has started a maintenance,
// SetHostMaintenance waits up to drain for the callers of these instances; see
// [WriteRequest.Drain]. It has the errors of [Node.Write], and may be repeated.
func (n *Node) SetHostMaintenance(
	ctx context.Context, caller Caller, name string, m registry.Maintenance, drain time.Duration,
) (result api.HostMaintenanceResponse, err error) {
	if err := n.authorize(caller, auth.Write, registry.HostService); err != nil {
		return result, err
	}
	if err := m.Validate(); err != nil {
		return result, err
	}
	if err := (WriteRequest{Drain: drain}).validate(); err != nil {
		return result, err
	}

	before, err := n.readBeforeWrite(ctx, caller)
	if err != nil {
		return result, err
	}
	host := before.machineNamed(name)
	if m.Enabled {
		// A mistake such as "10.0.0.7:80" must not look like a successful maintenance of a host
		// without instances.
		if err := registry.ValidateAddress(host.Address); err != nil {
			return result, err
		}
	}
	if err := n.commitHostMaintenance(ctx, before, host.Key, m); err != nil {
		return result, err
	}

	after, err := n.readBeforeWrite(ctx, caller)
	if err != nil {
		return result, fault.Unknown(err) // The write has succeeded.
	}
	var services []string
	instances := after.state.Txn().OnMachine(host.Key)
	for _, i := range instances {
		services = append(services, i.Service)
	}
	result = api.HostMaintenanceResponse{
		Host:       host.Key,
		Index:      after.Index(),
		Instances:  len(services),
		Unaccepted: after.unacceptedVersions(instances),
	}
	if drain > 0 && m.Enabled {
		result.DrainResult = n.drain(ctx, slices.Compact(services), result.Index, drain)
	}
	return result, nil
}

// unacceptedVersions returns [api.HostMaintenanceResponse.Unaccepted] for the instances of a host.
func (v View) unacceptedVersions(instances []*registry.Instance) (versions []api.ServiceVersion) {
	for _, i := range instances {
		policy := v.state.Policy(i.Service)
		switch {
		case !eligible.AwaitsAcceptance(policy, i):
		case eligible.Stale(policy, v.state.Service(i.Service).Instances())(i):
		case v.node.allows(v.caller.withoutPublic(), auth.Read, i.Service):
			versions = append(versions, api.ServiceVersion{Service: i.Service, Version: i.Version()})
		default:
			versions = append(versions, api.ServiceVersion{})
		}
	}
	slices.SortFunc(versions, func(a, b api.ServiceVersion) int {
		return cmp.Or(cmp.Compare(a.Service, b.Service), cmp.Compare(a.Version, b.Version))
	})
	return slices.Compact(versions)
}

// machineNamed returns the host with a name, or the caller's host for "". The name of a member
// stands for its address, because several members can share a machine.
func (v View) machineNamed(name string) Host {
	hosts := v.Hosts()
	host := hosts.OfCaller()
	if name != "" {
		host = hosts.Named(name)
	}
	if host.Member != nil {
		return hosts.withKey(canonicalHost(host.Address))
	}
	return host
}

// commitHostMaintenance writes the maintenance of a host for the caller of a view, unless the view
// has it already. The view must come from [Node.readBeforeWrite], and the permission must have been
// checked.
func (n *Node) commitHostMaintenance(ctx context.Context, view View, host string, m registry.Maintenance) (err error) {
	if view.state.HostMaintenance(host).Matches(m) {
		return nil
	}
	change := fsm.HostMaintenanceChange{
		Key:     rand.Text(), // With a key, the node can propose the change again after an election.
		By:      view.caller.client(),
		Host:    host,
		Enabled: m.Enabled,
		Reason:  m.Reason,
	}
	if err := change.Validate(); err != nil {
		return err
	}
	if err := n.usable(); err != nil {
		return err
	}

	ctx, s := span.Child(ctx, "write")
	defer func() { span.End(s, api.Failure(err)) }()

	// Applying the change searches all instances, so it counts in the caller's queue as if it
	// changed them all.
	bytes := (1 + view.state.Len()) * operationBytes
	result, err := n.proposeFor(ctx, view.caller, change, bytes)
	// The history has only the changes of instances, and a host may have none.
	n.auditChange(view.caller, err, "host maintenance changed", "host", host, "enabled", m.Enabled)
	if err != nil {
		return err
	}
	s.SetAttributes(span.Index.Int64(int64(result.Index)))
	return nil
}
