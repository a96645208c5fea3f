package api

import (
	"time"

	"github.com/musterhq/muster/registry"
)

// Condition says whether a service is working. Only the nodes decide that, and all displays follow
// them. docs/reference/conditions.md has the rules.
type Condition string

// The conditions.
const (
	ConditionDown        Condition = "down"        // no instance receives traffic, or nearly all calls fail
	ConditionDegraded    Condition = "degraded"    // it serves calls, but has lost instances or fails some
	ConditionUnknown     Condition = "unknown"     // the evidence is missing
	ConditionMaintenance Condition = "maintenance" // all its instances are in maintenance
	ConditionWorking     Condition = "working"     // an instance receives traffic, and nothing is known to fail
)

// Conditions lists all conditions, the worst first. Do not change it.
var Conditions = []Condition{
	ConditionDown, ConditionDegraded, ConditionUnknown, ConditionMaintenance, ConditionWorking,
}

// IsTrouble reports whether a service is known to be down or degraded.
func (c Condition) IsTrouble() bool { return c == ConditionDown || c == ConditionDegraded }

// Cause is the main reason for a [Condition]. A later release may add causes.
type Cause string

// The causes, with the conditions that can have them.
const (
	CauseCrashed       Cause = "crashed"        // down: its last instance has crashed
	CauseStartFailed   Cause = "start_failed"   // down: it has no instance, and the latest start has failed
	CauseRemoved       Cause = "removed"        // down: the registry has removed its last instance, which was dead
	CauseNotRegistered Cause = "not_registered" // down: it has no instance, and calls to it fail
	CauseNoIdentity    Cause = "no_identity"    // down: the access rules need mutual TLS, which no instance offers

	CauseUnhealthy    Cause = "unhealthy"     // down or degraded: all or some instances are not healthy
	CauseCallsFailing Cause = "calls_failing" // down or degraded: nearly all or some calls fail after retries

	CauseRejectedVersion Cause = "rejected_version" // degraded: only rejected versions are left to take the calls
	CauseVersionFailing  Cause = "version_failing"  // degraded: the tries at one version fail, and retries hide it
	CauseInstanceFailing Cause = "instance_failing" // degraded: the tries at an instance fail, and retries hide it
	CauseCrashLoop       Cause = "crash_loop"       // degraded: a process keeps crashing
	CauseNoHeartbeats    Cause = "no_heartbeats"    // degraded: all leases have expired, but calls still succeed
	CauseFailover        Cause = "failover"         // degraded: it has failed over to another site

	CauseStarting       Cause = "starting"        // unknown: no instance has the result of its first check yet
	CauseRestored       Cause = "restored"        // unknown: its leases come from a backup, and can't expire yet
	CauseStaleState     Cause = "stale_state"     // unknown: the node has not heard from a leader
	CauseMissingReports Cause = "missing_reports" // unknown: the node lacks call reports, which may show failures

	CauseMaintenance Cause = "maintenance" // maintenance
)

// IdleReason says why an instance gets no traffic, although it is healthy and not in maintenance.
type IdleReason string

// The reasons. Callers fall back to the first two kinds of instances if no other one is left.
const (
	IdleRejected   IdleReason = "rejected"    // its version was rolled back, or is invalid
	IdleNoShare    IdleReason = "no_share"    // the split gives its version 0%
	IdleStale      IdleReason = "stale"       // a newer instance with another version has its address and port
	IdleNoIdentity IdleReason = "no_identity" // the access rules need mutual TLS, which it does not offer
)

// ConditionList is the response to GET /v1/conditions.
type ConditionList struct {
	Index  uint64            `json:"index"`  // of the whole state
	Counts map[Condition]int `json:"counts"` // of all services, also those that [ParamBrief] omits

	// CheckFirst is the service that is most likely the cause of the trouble. It is one of Services,
	// and has a message. It is empty without trouble, and while the reports can't tell yet.
	CheckFirst string `json:"check_first,omitempty"`

	// FailedPlace is a machine or a zone that explains the trouble of several services, or nil. It is
	// also nil in a list for one service.
	FailedPlace *FailedPlace `json:"failed_place,omitempty"`

	// Services is sorted by name. It includes services that are down and have no instance.
	Services []ServiceCondition `json:"services"`
}

// FailedPlace is a machine or a zone in which instances of several services have failed, and no
// instance is healthy.
type FailedPlace struct {
	Kind      PlaceKind `json:"kind"`
	Name      string    `json:"name"` // the address or the zone
	Services  int       `json:"services"`
	Instances int       `json:"instances"`
	Since     time.Time `json:"since"` // when the first one failed
}

// PlaceKind says what a [FailedPlace] is.
type PlaceKind string

// The kinds of places.
const (
	PlaceMachine PlaceKind = "machine"
	PlaceZone    PlaceKind = "zone"
)

// ServiceCondition is the node's answer to the question whether a service is working.
type ServiceCondition struct {
	Service   string    `json:"service"` // in lower case
	Condition Condition `json:"condition"`
	Cause     Cause     `json:"cause,omitempty"` // empty if it is working

	// Message says everything that is wrong, for people, as in "p1 is not responding; p2 in
	// maintenance". A working service can have one too. It names neither the service nor a time, its
	// wording may change, and it can contain text from clients.
	Message string `json:"message,omitempty"`

	// Since is when the cause began. It is zero if that is unknown, as for failing calls.
	Since time.Time `json:"since,omitzero"`

	Instances int `json:"instances"` // that are registered, with any status
	Receiving int `json:"receiving"` // the instances to which the policy sends traffic

	// Receivers has the sorted IDs of the instances that Receiving counts. [ParamBrief] omits it.
	Receivers []string `json:"receivers,omitempty"`

	// Idle has the other instances that are healthy and not in maintenance, by ID.
	Idle map[string]IdleReason `json:"idle,omitempty"`

	// Split has the shares that callers follow now, including those of an automatic rollout.
	Split registry.Split `json:"split,omitempty"`

	// FailedRatio is the share of the recent calls that have failed. It is 0 unless [IsFailing].
	FailedRatio float64 `json:"failed_ratio,omitempty"`

	// FailingVersion is the version that has nearly all failed tries, while another one works.
	FailingVersion string `json:"failing_version,omitempty"`

	// FailedTries has the instances that receive traffic and have recently failed tries, the worst
	// first. Those whose field Failing is false do not affect the condition.
	FailedTries []InstanceFailures `json:"failed_tries,omitempty"`

	// CausedBy has the sorted services to which this service's own calls fail, if that explains its
	// failures. It then probably just passes the errors on.
	CausedBy []string `json:"caused_by,omitempty"`
}

// IsPlain reports whether a service is working and there is nothing to add, so that [ParamBrief]
// omits it. All its instances then receive traffic.
func (s *ServiceCondition) IsPlain() bool {
	details := len(s.Message) + len(s.Idle) + len(s.Split) + len(s.FailedTries)
	return s.Condition == ConditionWorking && details == 0
}
