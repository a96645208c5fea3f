package operation

import (
	"fmt"

	"github.com/musterhq/muster/registry"
)

// Precondition makes an operation fail with [registry.ErrPreconditionFailed] unless the instance
// has the expected version. The zero Precondition always holds.
type Precondition struct {
	Match  uint64 // the expected ModifyIndex, unless it is 0
	Absent bool   // the instance must not exist
}

func (p Precondition) validate() error {
	if p.Match != 0 && p.Absent {
		return invalid("if", "modify_index cannot be combined with a create-only precondition")
	}
	return nil
}

func (p Precondition) check(old *registry.Instance, service, id string) error {
	switch {
	case p.Absent && old != nil:
		return fmt.Errorf("%w: instance %q of service %q already exists with modify_index %d",
			registry.ErrPreconditionFailed, id, service, old.ModifyIndex)
	case p.Match != 0 && old == nil:
		return fmt.Errorf("%w: instance %q of service %q does not exist", registry.ErrPreconditionFailed, id, service)
	case p.Match != 0 && p.Match != old.ModifyIndex:
		return fmt.Errorf("%w: instance %q of service %q has modify_index %d, expected %d",
			registry.ErrPreconditionFailed, id, service, old.ModifyIndex, p.Match)
	}
	return nil
}
