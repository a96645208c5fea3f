// Package operation defines the operations that are stored in the replicated log. Each operation
// changes a single instance. Operations are deterministic: the result depends only on the instance
// and on the index and time of the log entry, so all nodes that apply the same log reach the same
// state.
package operation

import (
	"cmp"
	"fmt"
	"slices"
	"unicode/utf8"

	"github.com/musterhq/muster/registry"
)

// Operation is a change to one instance. Clients request [Register], [Deregister], [ReportHealth]
// and [SetMaintenance]. The registry itself proposes [ExpireLease], [ReviveLease],
// [DeregisterExpired] and [UpdateCheck].
type Operation interface {
	// Target returns the instance that the operation changes.
	Target() (service, id string)

	// Validate checks the operation without a state. Call it before the operation is proposed. Next
	// does not call it, so that an old log entry has the same result under newer rules.
	Validate() error

	// Next returns the new version of an instance, which is nil if the instance does not exist. It
	// returns old if nothing changes. It must not modify old. It sets ModifyIndex only if watchers
	// must see the change.
	Next(old *registry.Instance, at registry.Revision) (*registry.Instance, error)
}

// Normalize applies the defaults and the canonical form to an operation of a client.
// Call it before [Operation.Validate].
func Normalize(op Operation) Operation {
	switch op := op.(type) {
	case Register:
		op.Instance = op.Instance.Normalize()
		op.Report = op.Report.Normalize()
		return op
	case ReportHealth:
		op.Service = registry.FoldName(op.Service)
		op.Report = op.Report.Normalize()
		return op
	case Deregister:
		op.Service = registry.FoldName(op.Service)
		return op
	case SetMaintenance:
		op.Service = registry.FoldName(op.Service)
		return op
	}
	return op
}

// Result is the outcome of an operation.
type Result struct {
	// Instance is the new version, or the last version if the operation removed the instance.
	// It is nil if the operation found no instance and did nothing.
	Instance *registry.Instance

	Created bool
	Changed bool // whether watchers see the change
}

// Change is what an operation did to one instance.
type Change struct {
	Old *registry.Instance // nil if the instance was created
	New *registry.Instance // nil if the instance was removed

	Op Operation // nil if the instance was restored
}

// Instance returns the new version of the instance, or the last one if the instance was removed.
func (c Change) Instance() *registry.Instance { return cmp.Or(c.New, c.Old) }

// Visible reports whether watchers see the change.
// They do not see a new output of a check, or a new lease.
func (c Change) Visible() bool {
	createdOrRemoved := c.Old == nil || c.New == nil
	return createdOrRemoved || c.Old.ModifyIndex != c.New.ModifyIndex
}

// Cause has the observations on which the registry has changed the status of an instance.
type Cause struct {
	SeenBy []string // the names of the nodes that made the observation

	// Period is the TTL or the DeregisterAfter that has run out, and Since says when a TTL began.
	// Operations that no timer causes have neither.
	Period registry.Duration
	Since  PeriodStart
}

// PeriodStart says from when a TTL was measured. The numbers are stored.
type PeriodStart uint8

// The starts of a TTL.
const (
	SinceHeartbeat PeriodStart = iota // the last heartbeat or report
	SinceElection                     // the election of the leader
	SinceNodeLost                     // the loss of the node that forwarded the last heartbeat

	NumPeriodStarts // one more than the highest start
)

// String returns the code of the start in the API.
func (s PeriodStart) String() string {
	return [NumPeriodStarts]string{"heartbeat", "election", "node_lost"}[s]
}

// Error reports which operation made a batch fail.
type Error struct {
	Position int // in the batch, counted from 0
	Err      error
}

func (e *Error) Error() string { return fmt.Sprintf("operation %d: %v", e.Position, e.Err) }

// Unwrap returns the error of the operation.
func (e *Error) Unwrap() error { return e.Err }

// ErrorAt returns the error of a write whose operation at a position has failed: an [Error] if
// there are several operations, or else err itself.
func ErrorAt(position int, ops []Operation, err error) error {
	if len(ops) <= 1 {
		return err
	}
	return &Error{Position: position, Err: err}
}

func instanceNotFound(service, id string) error {
	return fmt.Errorf("%w: %q of service %q", registry.ErrInstanceNotFound, id, service)
}

// maxSeenBy limits [Cause.SeenBy]. At most three nodes check an instance.
const maxSeenBy = 8

// validateWithCause checks the target and the cause of an operation that the leader proposes.
func validateWithCause(op Operation, c Cause) error {
	if c.Since >= NumPeriodStarts {
		return invalid("cause.since", "unknown value %d", c.Since)
	}
	invalidNode := func(node string) bool { return !validText(node, registry.MaxNameBytes) }
	if len(c.SeenBy) > maxSeenBy || slices.ContainsFunc(c.SeenBy, invalidNode) {
		return invalid("cause.seen_by", "must contain only valid node names, and at most %d of them", maxSeenBy)
	}
	return registry.ValidateNames(op.Target())
}

func validText(text string, maxBytes int) bool {
	return len(text) <= maxBytes && utf8.ValidString(text)
}

func invalid(field, format string, args ...any) error {
	return &registry.InvalidError{Field: field, Reason: fmt.Sprintf(format, args...)}
}
