package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/registry/consulhost"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

// maxEditTries limits how often an edit begins again.
// A try fails only if another write to one of its instances succeeds.
const maxEditTries = 2 * registry.MaxChecks

// Edit collects the changes of one call to Consul's API. These calls change parts of instances, and
// name them by IDs that only the state can resolve. Its methods take instances that [Edit.Hosts]
// has returned.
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

// Edit calls change with a state that has all acknowledged writes, and commits its changes as
// [Node.Write] does. If another write changes one of the instances in between, Edit calls change
// again.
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
		err = n.commitEdit(ctx, caller, e)
		if errors.Is(err, fault.ErrNodeTooOld) {
			e.cutTimeouts()
			err = n.commitEdit(ctx, caller, e)
		}
		if !isOutdated(err) {
			return err
		}
	}
	return fmt.Errorf("%w: gave up after %d conflicts with concurrent writes to the same instances; try again",
		fault.ErrOverloaded, maxEditTries)
}

// cutTimeouts limits the timeout of each check to its interval, as command version 1 requires.
func (e *Edit) cutTimeouts() {
	for _, d := range e.drafts {
		if d.next == nil {
			continue
		}
		for n, c := range d.next.Checks {
			d.next.Checks[n].Timeout = min(c.Timeout, c.Interval)
		}
	}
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

// isOutdated reports whether a write has failed because the state in which it was prepared is no
// longer the latest.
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
		// Write checks most of this again, but its errors name a position that means nothing to the
		// caller. The permissions for the records of hosts are checked only here.
		if err := e.authorize(d, changes); err != nil {
			return err
		}
		if err := n.authorizeChecks(caller, &registry.Instance{Checks: d.putChecks}); err != nil {
			return err
		}
		if err := op.Validate(); err != nil {
			return err
		}
		if err := n.admitChecks(ctx, op); err != nil {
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

// writeWithHostMaintenance commits operations and the maintenance of their host. The maintenance
// needs a log entry of its own. It starts before the operations and ends after them, so that no
// instance is in discovery in between.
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

// afterPartialWrite marks the error of the second write of a call. An unmarked error would promise
// that the call has changed nothing. [Node.Edit] repeats an outdated write, so that error needs no
// mark.
func afterPartialWrite(err error) error {
	if err == nil || isOutdated(err) || fault.IsUnknown(err) {
		return err
	}
	return fault.Unknown(err)
}

func (n *Node) writeInChunks(ctx context.Context, caller Caller, ops []operation.Operation) error {
	// Only the removal of a large host needs several writes.
	for chunk := range slices.Chunk(ops, api.MaxOperations) {
		if err := n.writeWithRetries(ctx, caller, chunk...); err != nil {
			return err
		}
	}
	return nil
}

// writeWithRetries is for the clients of Consul's API, which send no idempotency keys.
func (n *Node) writeWithRetries(ctx context.Context, caller Caller, ops ...operation.Operation) error {
	_, err := n.Write(ctx, caller, WriteRequest{Operations: ops, fromEdit: true})
	return err
}

// operation returns the operation that commits a draft, and whether it would change anything. The
// operation is nil if the instance neither existed nor will exist. The index belongs to the state
// from which the draft was made.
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
