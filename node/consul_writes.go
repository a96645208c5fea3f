package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/registry/consulhost"
	"github.com/musterhq/muster/registry/operation"
)

// maxEditTries limits how often an edit begins again.
// A try fails only if another write to one of its instances succeeds.
const maxEditTries = 2 * registry.MaxChecks

// Edit collects the changes of one call to Consul's API. These calls change parts of instances, and name them by IDs
// that only the state can resolve. Its methods take instances that [Edit.Hosts] has returned.
type Edit struct {
	Hosts Hosts

	drafts  []*draft
	updates []operation.Operation // of instances without a draft

	hostMaintenance *hostMaintenanceDraft // nil unless the call starts or ends one
}

// hostMaintenanceDraft is the next maintenance of a host.
type hostMaintenanceDraft struct {
	host string
	next registry.Maintenance
}

// draft is the next version of an instance.
type draft struct {
	old  *registry.Instance // nil if the instance is new
	next *registry.Instance // nil if it is removed

	putChecks []registry.Check // that the call adds or replaces
}

// Edit calls change with a state that has all acknowledged writes, and commits its changes as [Node.Write] does. If
// another write changes one of the instances in between, Edit calls change again. Afterwards, this node shows the
// changes unless it is far behind.
func (n *Node) Edit(ctx context.Context, caller Caller, change func(*Edit) error) error {
	for range maxEditTries {
		view, err := n.readBeforeWrite(ctx, caller)
		if err != nil {
			return err
		}
		e := &Edit{Hosts: view.Hosts()}
		if err := change(e); err != nil {
			return err
		}
		if err := n.commitEdit(ctx, caller, e); !isOutdated(err) {
			return err
		}
	}
	return fmt.Errorf("%w: other writes have changed the same instances %d times; try again",
		fault.ErrOverloaded, maxEditTries)
}

// readBeforeWrite is a linearizable read that waits about as long for an election as a write does.
func (n *Node) readBeforeWrite(ctx context.Context, caller Caller) (view View, err error) {
	const tries = 3 // Each try waits for a leader, 2 s by default.
	for range tries {
		view, err = n.Read(ctx, caller, Consistency{Linearizable: true})
		if !errors.Is(err, fault.ErrNoLeader) {
			break
		}
	}
	return view, err
}

// isOutdated reports whether a write has failed because the state in which it was prepared is no longer the latest.
func isOutdated(err error) bool {
	return errors.Is(err, registry.ErrPreconditionFailed) ||
		errors.Is(err, registry.ErrInstanceNotFound) ||
		errors.Is(err, registry.ErrCheckNotFound)
}

func (n *Node) commitEdit(ctx context.Context, caller Caller, e *Edit) error {
	var ops []operation.Operation
	for _, d := range e.drafts {
		op, changes := d.operation(e.Hosts.view.Index())
		if op == nil {
			continue
		}
		// Write checks most of this again, but its errors name a position that means nothing to the caller. The
		// permissions for the records of hosts are checked only here.
		if err := e.authorize(d, changes); err != nil {
			return err
		}
		if err := n.authorizeChecks(caller, &registry.Instance{Checks: d.putChecks}); err != nil {
			return err
		}
		if err := op.Validate(); err != nil {
			return err
		}
		if changes {
			ops = append(ops, op)
		}
	}
	ops = append(ops, e.updates...)
	if e.hostMaintenance != nil {
		return n.writeWithHostMaintenance(ctx, e.Hosts.view, ops, *e.hostMaintenance)
	}
	return n.writeInChunks(ctx, caller, ops)
}

// writeWithHostMaintenance commits operations and the maintenance of their host. The maintenance needs a log entry of
// its own. It starts before the operations and ends after them, so that no instance is in discovery in between.
func (n *Node) writeWithHostMaintenance(
	ctx context.Context, view View, ops []operation.Operation, m hostMaintenanceDraft,
) error {
	if err := n.authorize(view.caller, auth.Write, registry.HostService); err != nil {
		return err
	}
	if m.next.Enabled {
		if err := n.commitHostMaintenance(ctx, view, m.host, m.next); err != nil {
			return err
		}
		return afterPartialWrite(n.writeInChunks(ctx, view.caller, ops))
	}
	if len(ops) == 0 {
		return n.commitHostMaintenance(ctx, view, m.host, m.next)
	}
	if err := n.writeInChunks(ctx, view.caller, ops); err != nil {
		return err
	}
	return afterPartialWrite(n.commitHostMaintenance(ctx, view, m.host, m.next))
}

// afterPartialWrite marks the error of the second write of a call. An unmarked error would promise that the call has
// changed nothing. [Node.Edit] repeats an outdated write, so that error needs no mark.
func afterPartialWrite(err error) error {
	if err == nil || isOutdated(err) || fault.IsUnknown(err) {
		return err
	}
	return fault.Unknown(err)
}

func (n *Node) writeInChunks(ctx context.Context, caller Caller, ops []operation.Operation) error {
	// Only the removal of a large host needs several writes.
	for chunk := range slices.Chunk(ops, api.MaxOperations) {
		if err := n.writeAndApply(ctx, caller, chunk...); err != nil {
			return err
		}
	}
	return nil
}

// writeAndApply writes, and waits briefly until this node has applied the write. It is for the clients of Consul's API,
// which send neither idempotency keys nor a minimum index for their next read.
func (n *Node) writeAndApply(ctx context.Context, caller Caller, ops ...operation.Operation) error {
	result, err := n.Write(ctx, caller, WriteRequest{Operations: ops, fromEdit: true})
	if err == nil {
		n.awaitOwnWrite(ctx, result.Index)
	}
	return err
}

// operation returns the operation that commits a draft, and whether it would change anything. The operation is nil if
// the instance neither existed nor will exist. The index belongs to the state from which the draft was made.
func (d *draft) operation(index uint64) (op operation.Operation, changes bool) {
	condition := operation.Precondition{Absent: true}
	if d.old != nil {
		condition = operation.Precondition{Match: d.old.ModifyIndex}
	}
	if d.next == nil || isEmptyRecord(d.next) {
		if d.old == nil {
			return nil, false
		}
		return operation.Deregister{Service: d.old.Service, ID: d.old.ID, If: condition}, true
	}
	register := operation.Register{Instance: d.next.Normalize(), If: condition}
	if consulhost.IsNamed(consulhost.Of(d.next)) {
		register.HostIndex = index
	}
	next, _ := register.Next(d.old, registry.Revision{})
	return register, next != d.old
}

// isEmptyRecord reports whether an instance is the record of a host that needs none.
func isEmptyRecord(i *registry.Instance) bool {
	if i.Service != registry.HostService || consulhost.IsNamed(consulhost.Of(i)) {
		return false
	}
	return i.Consul.Details == "" && len(i.Checks) == 0
}

// draftOf returns the draft of an instance. It begins as the current version, which may be nil.
func (e *Edit) draftOf(service, id string) *draft {
	for _, d := range e.drafts {
		i := cmp.Or(d.old, d.next)
		if i == nil {
			continue
		}
		if i.Service == service && i.ID == id {
			return d
		}
	}
	d := &draft{}
	d.old, _ = e.Hosts.view.state.Instance(service, id)
	if d.old != nil {
		d.next = d.old.Clone()
	}
	e.drafts = append(e.drafts, d)
	return d
}

// Register registers an instance with [registry.Instance.Consul], and sets its ID. It replaces the instance that has
// Consul's ID on the same host, even one of another service. With keepChecks, the instance keeps those of its old
// checks that the new registration does not name.
func (e *Edit) Register(i registry.Instance, keepChecks bool) error {
	i = i.Normalize()
	if i.Service == registry.HostService {
		return invalid("service", "%q is reserved for the records of hosts", i.Service)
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

	// The loop has deregistered all exact matches, so an instance that remains has the Consul ID in another spelling.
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

// StartHostMaintenance starts the maintenance of a host, or changes its reason. An edit can change the maintenance of
// only one host.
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
	// A host that is named by an IP address must keep that address. Otherwise a client could redirect the calls to
	// instances that register from that address later.
	if !consulhost.IsNamed(host.Key) && canonicalHost(address) != host.Key {
		return host, invalid("address", "must be %s, because this is the name of the node", host.Key)
	}
	record := e.Record(host)
	record.Address = address
	record.Metadata = metadata
	record.Consul.Details = details
	host.Address = address
	return host, nil
}

// RemoveHost removes the record of a host and its instances of Consul's API, and ends its maintenance.
func (e *Edit) RemoveHost(host Host) {
	for i := range e.Hosts.view.state.OnHost(host.Key) {
		e.drafts = append(e.drafts, &draft{old: i})
	}
	e.drafts = append(e.drafts, &draft{old: host.Record})
	e.EndHostMaintenance(host)
}

// ReportCheck reports the status of the TTL check that the caller means with one of Consul's IDs; see
// [Hosts.AgentCheck]. The error is [registry.ErrCheckNotFound] if there is no such check, and [fault.ErrConflict] if it
// has no TTL.
func (n *Node) ReportCheck(ctx context.Context, caller Caller, id string, report registry.Report) error {
	// Nearly every report finds its check in the state of this node, and needs no linearizable read. If the check is
	// not there, this node may not have applied its registration yet, so the report is tried again as an edit.
	hosts := View{state: n.state(), node: n, caller: caller}.Hosts()
	i, err := hosts.AgentCheck(id)
	found := err == nil && i != nil
	if found && i.Check(id).TTL > 0 {
		if err := n.writeAndApply(ctx, caller, reportOn(i, id, report)); !isOutdated(err) {
			return err
		}
	}
	return n.Edit(ctx, caller, func(e *Edit) error {
		i, err := e.Hosts.AgentCheck(id)
		switch {
		case err != nil:
			return err
		case i == nil:
			return registry.ErrCheckNotFound
		case i.Check(id).TTL == 0:
			return fmt.Errorf("%w: the check has no TTL", fault.ErrConflict)
		}
		e.updates = append(e.updates, reportOn(i, id, report))
		return nil
	})
}

func reportOn(i *registry.Instance, check string, report registry.Report) operation.Operation {
	return operation.ReportHealth{Service: i.Service, ID: i.ID, Check: check, Report: report.Normalize()}
}
