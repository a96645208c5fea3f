package node

import (
	"context"
	"fmt"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

// ReportCheck reports the status of the TTL check that the caller means with one of Consul's IDs;
// see [Hosts.AgentCheck]. The error is [registry.ErrCheckNotFound] if there is no such check, and
// [fault.ErrConflict] if it has no TTL.
func (n *Node) ReportCheck(ctx context.Context, caller Caller, id string, report registry.Report) error {
	// Nearly every report finds its check in the state of this node, and needs no linearizable
	// read. If the check is not there, this node may not have applied its registration yet, so the
	// report is tried again as an edit.
	hosts := View{state: n.state(), node: n, caller: caller}.Hosts()
	i, err := hosts.AgentCheck(id)
	found := err == nil && i != nil
	if found && i.Check(id).TTL > 0 {
		if err := n.writeWithRetries(ctx, caller, reportOn(i, id, report)); !isOutdated(err) {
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
			return fmt.Errorf("%w: check is not a TTL check", fault.ErrConflict)
		}
		e.updates = append(e.updates, reportOn(i, id, report))
		return nil
	})
}

func reportOn(i *registry.Instance, check string, report registry.Report) operation.Operation {
	return operation.ReportHealth{Service: i.Service, ID: i.ID, Check: check, Report: report.Normalize()}
}
