// Package diskclaim describes what a write asks of the reserve of a full disk. The state machine
// makes the claims, and package diskspace grants them. The types are in a package of their own,
// because the state machine must not depend on code that accesses files.
//
// This package is part of the Muster server. It is not a stable API.
package diskclaim

// Urgency says how much of the reserve a write may use.
type Urgency int

// The levels of urgency.
const (
	// NotUrgent writes must not use the reserve.
	NotUrgent Urgency = iota

	// UrgentRequest is a client's write that takes an instance out of service or brings one back.
	// Such writes stop earlier than decisions, so that a client in a loop can't block those.
	UrgentRequest

	// UrgentDecision is a decision of the leader about an instance, or a decision about the traffic
	// of a version. It may use all that the log and the next snapshot do not need.
	UrgentDecision
)

// Claim is an estimate of the disk space that a write needs on each node, in bytes.
type Claim struct {
	Urgency Urgency

	// Service is the service that a request changes, or the first of several. It is empty for the
	// maintenance of a host.
	Service string

	// Added is what the write adds to the log and to the state.
	Added uint64

	// Copied is the size of the pages of the state that the write changes, because the checkpoint
	// writes a copy of each. All writes together copy no more than the size of the whole State.
	Copied, State uint64
}
