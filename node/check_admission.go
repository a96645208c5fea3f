package node

import (
	"context"
	"fmt"
	"slices"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

// admitChecks returns an error if a write adds a health check that this node would never run.
// Such a check would stay unknown, and keep its instance out of discovery.
//
// Another node may be the first to run the check. But every node takes over the checks of nodes
// that fail, so all need the same settings, and this node can judge by its own.
func (n *Node) admitChecks(ctx context.Context, ops ...operation.Operation) error {
	if n.config.CheckRefusal == nil {
		return nil
	}
	isCurrent := false
	for position, op := range ops {
		register, ok := op.(operation.Register)
		if !ok {
			continue
		}
		i := &register.Instance
		for index, c := range i.Checks {
			if !c.IsProbe() {
				continue
			}
			reason := n.config.CheckRefusal(ctx, i, c)
			if reason == nil {
				continue
			}
			if !isCurrent {
				// A node that is behind may not know which checks the instance has.
				if err := n.waitForReadIndex(ctx); err != nil {
					return err
				}
				isCurrent = true
			}
			if !n.hasCheck(i, c) && !n.HasVersion1Members() {
				err := invalid(fmt.Sprintf("checks[%d]", index), "check %q would never run: %v", c.Name, reason)
				return operation.ErrorAt(position, ops, err)
			}
		}
	}
	return nil
}

// hasCheck reports whether an instance is registered with a check already. The settings of the
// nodes may have changed since then. Refusing the check now would not remove it, but would keep the
// instance from restarting and from changing its other fields.
func (n *Node) hasCheck(i *registry.Instance, c registry.Check) bool {
	old, _ := n.state().Instance(i.Service, i.ID)
	if old == nil {
		return false
	}
	sameTarget := old.Address == i.Address && old.Port == i.Port && old.Identity == i.Identity
	return sameTarget && slices.ContainsFunc(old.Checks, c.SameDefinition)
}
