package api

import (
	"time"

	"github.com/musterhq/muster/registry"
)

// TransitionList is the response to GET /v1/transitions.
type TransitionList struct {
	Index       uint64       `json:"index"`               // of the whole state
	Transitions []Transition `json:"transitions"`         // newest first
	Truncated   bool         `json:"truncated,omitempty"` // older transitions match too, but exceed [ParamLimit]

	// CompleteSince is when the history begins, because older transitions were removed.
	// It is nil if nothing is missing.
	CompleteSince *time.Time `json:"complete_since,omitempty"`
}

// Transition is one record of the history. Exactly one of Instance, Policy, Rollout, Incident,
// Failover and Cluster is set, as indicated by Kind.
type Transition struct {
	Kind    TransitionKind `json:"kind"`
	Service string         `json:"service,omitempty"` // empty for the cluster
	Index   uint64         `json:"index"`
	Term    uint64         `json:"term"`         // of the leader that proposed it
	Time    time.Time      `json:"time"`         // by the clock of that leader
	By      *Origin        `json:"by,omitempty"` // who requested it; nil if the registry decided it

	// Message describes the other fields for people. Its wording may change, and it can contain
	// text from clients.
	Message string `json:"message"`

	Instance *InstanceChange `json:"instance,omitempty"`
	Policy   *PolicyChange   `json:"policy,omitempty"`
	Rollout  *RolloutChange  `json:"rollout,omitempty"`
	Incident *Incident       `json:"incident,omitempty"`
	Failover *Failover       `json:"failover,omitempty"`
	Cluster  *ClusterChange  `json:"cluster,omitempty"`
}

// TransitionKind says what a [Transition] is about.
type TransitionKind string

// The kinds of transitions.
const (
	TransitionInstance TransitionKind = "instance"
	TransitionPolicy   TransitionKind = "policy"
	TransitionRollout  TransitionKind = "rollout"
	TransitionIncident TransitionKind = "incident"
	TransitionFailover TransitionKind = "failover"
	TransitionCluster  TransitionKind = "cluster"
)

// Origin tells who sent a request. In a secure cluster, it has either a token or an operator.
type Origin struct {
	Address   string `json:"address"`              // IP address
	UserAgent string `json:"user_agent,omitempty"` // what the client says about itself, shortened
	Token     string `json:"token,omitempty"`      // its name
	TokenID   string `json:"token_id,omitempty"`
	Operator  string `json:"operator,omitempty"` // the name in the certificate
}

// InstanceChange is what has happened to an instance. From and To are "absent", "healthy",
// "unhealthy", "unknown" or "maintenance". They are equal if only the registration or the reason of
// a maintenance has changed, if the lease of an unhealthy instance has expired, or if a process has
// exited without ever being registered.
type InstanceChange struct {
	ID      string `json:"id"`
	Version string `json:"version,omitempty"`
	Address string `json:"address"`
	From    string `json:"from"`
	To      string `json:"to"`
	Cause   string `json:"cause"` // a code such as "registered" or "lease_expired"

	// These fields belong to registrations. Changes also belongs to restores.
	NewProcess bool          `json:"new_process,omitempty"` // the previous process has not deregistered
	NewVersion bool          `json:"new_version,omitempty"` // the first instance of a release
	Changes    []FieldChange `json:"changes,omitempty"`

	// These fields belong to checks, reports and leases.
	Check  string            `json:"check,omitempty"`   // its name; empty for the instance as a whole
	Output string            `json:"output,omitempty"`  // of the check or the report, shortened
	SeenBy []string          `json:"seen_by,omitempty"` // the nodes that observed it
	Period registry.Duration `json:"period,omitempty"`  // the ttl or the deregister_after that has run out
	Since  string            `json:"since,omitempty"`   // start of the TTL: "heartbeat", "election" or "node_lost"

	// These fields belong to maintenance.
	Reason string `json:"reason,omitempty"` // as the client has given it, shortened
	Host   string `json:"host,omitempty"`   // if it is the maintenance of a host

	Exit *Exit `json:"exit,omitempty"` // with the causes "exited" and "start_failed"
}

// Exit says how a process has ended. A crash loop has one transition, which each exit replaces.
type Exit struct {
	registry.Exit
	Failed bool      `json:"failed"` // by a signal, or with a status other than 0
	Count  int       `json:"count"`  // of the exits in the loop; at least 1
	First  time.Time `json:"first"`  // the time of the first one
}

// FieldChange is a difference between two registrations of an instance, or between two policies.
type FieldChange struct {
	// Field is a path such as "port" or "lease.ttl". The field "more" ends a list that was too
	// long, and its New is the number of omitted changes.
	Field string `json:"field"`

	// Key names the entry of a map or a set, such as a version in "split" or a tag in "tags". An
	// entry of a set has the value true.
	Key string `json:"key,omitempty"`

	// Old and New have the type of the field. They are nil if it was not set, and for "checks" and
	// "routes". Strings are shortened.
	Old any `json:"old,omitempty"`
	New any `json:"new,omitempty"`
}

// PolicyChange is what a client has done to a policy.
type PolicyChange struct {
	Deleted bool          `json:"deleted,omitempty"`
	Changes []FieldChange `json:"changes,omitempty"`
}

// RolloutChange is a stage of a rollout.
type RolloutChange struct {
	Version string                 `json:"version"`
	Stage   string                 `json:"stage"` // "started", "retried", "promoted", "skipped" or "rolled_back"
	Reason  registry.RolloutReason `json:"reason,omitzero"`
}

// Failover is the beginning or the end of a period in which a service was served from other sites.
type Failover struct {
	Ended bool      `json:"ended"`
	Begin time.Time `json:"begin,omitzero"` // zero if retention removed the beginning before the end
	Sites []string  `json:"sites"`

	// RemoteOnly means that the history had no instance of the service at this site.
	RemoteOnly bool `json:"remote_only,omitempty"`
}

// ClusterChange is an event that belongs to no service.
type ClusterChange struct {
	Action string `json:"action"` // "node_started" or "restored"

	// These fields describe the start of a node.
	Node       string    `json:"node,omitempty"`
	Version    string    `json:"version,omitempty"`     // of Muster
	StartedAt  time.Time `json:"started_at,omitzero"`   // by the clock of the node
	AfterCrash bool      `json:"after_crash,omitempty"` // its previous process did not shut down
}

// FailedStart is the body of POST /v1/services/{service}/failed-starts. It describes a process that
// has exited before it was registered.
type FailedStart struct {
	ID      string        `json:"id"` // that the instance would have had
	Address string        `json:"address"`
	Version string        `json:"version,omitempty"`
	Exit    registry.Exit `json:"exit"`
}

// FailedStartResponse is the response to a [FailedStart].
type FailedStartResponse struct {
	Index uint64 `json:"index"` // of the log entry
}

// HistoryEventList is the response to GET /v1/history.
type HistoryEventList struct {
	Index uint64 `json:"index"` // of the whole state

	// Counts counts the incidents, crashes and so on of the whole period, also those beyond
	// [ParamLimit]. It leaves out [KindChange] and [KindCluster]. Summary says the same for people,
	// as in "1 incident, 2 crashes and 1 rollback".
	Counts  map[HistoryKind]int `json:"counts"`
	Summary string              `json:"summary"`

	Events    []HistoryEvent `json:"events"`              // by Time, newest first
	Truncated bool           `json:"truncated,omitempty"` // older events match too, but exceed [ParamLimit]

	// CompleteSince is like [TransitionList.CompleteSince].
	CompleteSince *time.Time `json:"complete_since,omitempty"`
}

// HistoryEvent describes transitions that belong together in one sentence.
type HistoryEvent struct {
	Kind    HistoryKind `json:"kind"`
	Service string      `json:"service,omitempty"` // empty for the events of a machine or of the cluster

	// Message is for people, and its wording may change. It begins with Service, has no full stop,
	// and can contain text from clients. Transitions has the facts.
	Message string `json:"message"`

	Time time.Time `json:"time"` // when it began
	End  time.Time `json:"end"`  // when it ended, or when it was last recorded

	// Ongoing means that an incident is open, or that the service is still served from another
	// site.
	Ongoing bool `json:"ongoing,omitempty"`

	// By is a short name of the client that requested it, such as "token ci". It is empty if the
	// registry has decided it, or if the clients differ.
	By string `json:"by,omitempty"`

	Transitions        []Transition `json:"transitions"`                   // the first ten, oldest first
	OmittedTransitions int          `json:"omitted_transitions,omitempty"` // how many are left out
}

// HistoryKind classifies a [HistoryEvent].
type HistoryKind string

// The kinds of events.
const (
	KindIncident  HistoryKind = "incident"  // the calls to a service were failing
	KindFailover  HistoryKind = "failover"  // a service has lost its instances, and was served from another site
	KindCrash     HistoryKind = "crash"     // a process has ended without being told to stop
	KindUnhealthy HistoryKind = "unhealthy" // instances have turned unhealthy for another reason
	KindRollback  HistoryKind = "rollback"  // a version was rolled back
	KindRelease   HistoryKind = "release"   // a rollout has begun or succeeded, or a new version has started
	KindCluster   HistoryKind = "cluster"   // a node of Muster has started, or a backup was restored
	KindChange    HistoryKind = "change"    // anything else, such as a start, a stop or a new policy
)

// The kinds that only 'muster why --follow' prints. They describe the present, and have no
// transitions.
const (
	KindNode     HistoryKind = "node"     // a node of Muster is lost or not healthy
	KindDown     HistoryKind = "down"     // a service has [ConditionDown]
	KindDegraded HistoryKind = "degraded" // a service has only rejected versions left, or is recovering
)

// Incident is a period during which calls to a service were failing. It names no caller.
type Incident struct {
	// Ended distinguishes the two transitions of an incident: one is recorded while it is open, and
	// one after its end.
	Ended bool `json:"ended"`

	Begin time.Time `json:"begin"` // when the first failures were reported
	End   time.Time `json:"end"`   // when the latest failures were reported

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
