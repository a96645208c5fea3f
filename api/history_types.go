package api

import "time"

// HistoryEventList is the response to GET /v1/history.
type HistoryEventList struct {
	Index uint64 `json:"index"` // of the whole state

	// Summary counts the events of the whole period, also those beyond [ParamLimit], as in
	// "1 incident, 2 crashes and 1 rollback". It is empty if all have [KindChange] or [KindNodes].
	Summary string `json:"summary"`

	Events []HistoryEvent `json:"events"`         // by Time, newest first
	More   bool           `json:"more,omitempty"` // older events match too, but exceed [ParamLimit]

	// CompleteSince is like [TransitionList.CompleteSince].
	CompleteSince *time.Time `json:"complete_since,omitempty"`
}

// HistoryEvent describes transitions that belong together in one sentence.
type HistoryEvent struct {
	Kind    HistoryKind `json:"kind"`
	Service string      `json:"service,omitempty"` // empty for the events of a machine or of the nodes

	// Text is for people, and its wording may change. It begins with Service, has no full stop, and
	// can contain text from clients.
	Text string `json:"text"`

	Time time.Time `json:"time"` // when it began
	End  time.Time `json:"end"`  // when it ended, or when it was last recorded

	// Ongoing means that an incident is open, or that the service is still served from another site.
	Ongoing bool `json:"ongoing,omitempty"`

	// By is a short name of the client that requested it, such as "token ci". It is empty if the
	// registry has decided it, or if the clients differ.
	By string `json:"by,omitempty"`

	Transitions     []Transition `json:"transitions"`                // the first ten, oldest first
	MoreTransitions int          `json:"more_transitions,omitempty"` // how many are left out
}

// HistoryKind classifies a [HistoryEvent].
type HistoryKind string

// The kinds.
const (
	KindIncident  HistoryKind = "incident"  // the calls to a service were failing
	KindFailover  HistoryKind = "failover"  // a service has lost its instances, and was served from another site
	KindCrash     HistoryKind = "crash"     // a process has ended without being told to stop
	KindUnhealthy HistoryKind = "unhealthy" // instances have turned unhealthy for another reason
	KindRollback  HistoryKind = "rollback"  // a rollout has ended without a promotion
	KindRelease   HistoryKind = "release"   // a rollout has begun or succeeded, or a version has replaced another
	KindNodes     HistoryKind = "nodes"     // nodes of Muster have started
	KindChange    HistoryKind = "change"    // anything else, such as a start, a stop or a new policy
)

// Incident is a time in which the calls to a service were failing. It names no caller.
type Incident struct {
	Begin time.Time `json:"begin"` // when the first failures were reported
	End   time.Time `json:"end"`   // when the last ones were, so far

	Calls       uint64 `json:"calls"` // between the first failure and the last; an estimate
	FailedCalls uint64 `json:"failed_calls"`

	// Incomplete means that the leader was not running for a part of the incident. It may then have
	// lasted longer, and more calls may have failed.
	Incomplete bool `json:"incomplete,omitempty"`

	// CallsStopped means that it has ended because no more calls were reported.
	CallsStopped bool `json:"calls_stopped,omitempty"`

	// These fields describe the failed tries at the beginning.
	Result    Result   `json:"result,omitempty"`    // the main cause
	Version   string   `json:"version,omitempty"`   // if the failures were those of one version
	Instances []string `json:"instances,omitempty"` // if the failures were those of a few instances
}
