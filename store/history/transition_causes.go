package history

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/registry/operation"
)

// Rule is the reason for a change, in the history of an instance.
// The numbers are part of the replicated state.
type Rule uint8

// The rules.
const (
	RuleRegistered Rule = iota + 1
	RuleDeregistered
	RuleReported
	RuleMaintenance
	RuleLeaseExpired
	RuleLeaseRevived
	RuleLeaseReaped // the instance was deregistered because its lease expired or a check failed long ago
	RuleCheckPassed
	RuleCheckFailed  // the instance responded that it is unhealthy, or refused the connection
	RuleCheckTimeout // the instance did not respond
	RuleRestored     // an operator replaced the whole state with a snapshot
	RuleHost         // a check of the instance's host has changed
	RulePolicy       // the policy of the service has changed; the transition has no instance
	RuleCheckNotRun  // the check could not run, for example because its address is forbidden
	RuleExited       // the instance was deregistered because its process has ended without being told to stop
	RuleRollout      // a rollout has started, proceeded or ended; the transition has no instance
	RuleIncident     // the calls to the service are failing; the transition has no instance
	RuleIncidentEnded

	NumRules // one more than the highest rule
)

func (r Rule) String() string {
	return [NumRules]string{
		RuleRegistered:    "registered",
		RuleDeregistered:  "deregistered",
		RuleReported:      "reported",
		RuleMaintenance:   "maintenance",
		RuleLeaseExpired:  "lease_expired",
		RuleLeaseRevived:  "lease_revived",
		RuleLeaseReaped:   "lease_reaped",
		RuleCheckPassed:   "check_passed",
		RuleCheckFailed:   "check_failed",
		RuleCheckTimeout:  "check_silent",
		RuleRestored:      "restored",
		RuleHost:          "host",
		RulePolicy:        "policy",
		RuleCheckNotRun:   "check_not_run",
		RuleExited:        "exited",
		RuleRollout:       "rollout",
		RuleIncident:      "incident",
		RuleIncidentEnded: "incident_ended",
	}[r]
}

// MaxEvidenceBytes is how much of the evidence [Explain] returns.
const MaxEvidenceBytes = 256

// Explain returns the reason for a change, without the client and the term. The result is a part of
// the replicated state, so it must be the same on all nodes.
func Explain(change operation.Change) (cause Cause) {
	switch op := change.Op.(type) {
	case nil:
		cause = Cause{Rule: RuleRestored, Changes: changedFields(change.Old, change.New)}
	case operation.Register:
		cause = Cause{Rule: RuleRegistered, Changes: changedFields(change.Old, change.New)}
	case operation.Deregister:
		cause = Cause{Rule: RuleDeregistered}
		if op.Exit != "" {
			cause.Rule = RuleExited
			cause.Evidence = op.Exit
		}
	case operation.ReportHealth:
		cause = Cause{Rule: RuleReported, Check: op.Check}
		cause.Evidence = op.Report.Output
	case operation.SetMaintenance:
		cause = Cause{Rule: RuleMaintenance}
		cause.Evidence = op.Maintenance.Reason
	case operation.ExpireLease:
		cause = Cause{Rule: RuleLeaseExpired, Check: op.Check, Cause: op.Cause}
	case operation.ReviveLease:
		cause = Cause{Rule: RuleLeaseRevived, Cause: op.Cause}
	case operation.DeregisterExpired:
		cause = Cause{Rule: RuleLeaseReaped, Check: op.Check, Cause: op.Cause}
	case operation.FollowHost, operation.FollowHostMaintenance:
		cause = Cause{Rule: RuleHost}
		cause.Evidence = change.New.FailingHostCheck
		if m := change.New.Maintenance; m != change.Old.Maintenance {
			host := cmp.Or(m.Host, change.Old.Maintenance.Host)
			cause.Rule = RuleMaintenance
			cause.Evidence = strings.TrimSuffix("host "+host+": "+m.Reason, ": ")
		}
	case operation.UpdateCheck:
		cause = Cause{Rule: RuleCheckPassed, Check: op.Check, Cause: op.Cause}
		if op.Report.Status == registry.Unknown {
			cause.Rule = RuleCheckNotRun
		}
		if op.Report.Status == registry.Unhealthy {
			cause.Rule = RuleCheckFailed
			if op.Reason == registry.ReasonTimeout {
				cause.Rule = RuleCheckTimeout
			}
		}
	}

	// The strings are copied, because a substring would keep the whole operation in memory.
	cause.Check = strings.Clone(cause.Check)
	cause.Evidence = truncate(cause.Evidence, MaxEvidenceBytes)
	cause.SeenBy = slices.Clone(cause.SeenBy)
	for n, node := range cause.SeenBy {
		cause.SeenBy[n] = strings.Clone(node)
	}
	return cause
}

// FieldChange is a difference between two registrations of an instance.
type FieldChange struct {
	Field    string // by its name in JSON, such as "port" or "metadata.version"; "…" for all further fields
	Old, New string // shortened; empty if the field was missing or has no short form
}

// ProcessField is the field that changes when another process registers an instance.
const ProcessField = "registration_id"

// VersionField is the field that changes when an instance is registered again with another version.
const VersionField = "metadata.version"

// HasChanged reports whether a field is among the changes.
func (c *Cause) HasChanged(field string) bool {
	return slices.ContainsFunc(c.Changes, func(change FieldChange) bool { return change.Field == field })
}

// IsLostHeartbeat reports whether the lease of the instance has expired, and not that of a check.
func (c *Cause) IsLostHeartbeat() bool { return c.Rule == RuleLeaseExpired && c.Check == "" }

// The limits of what [Explain] tells about the fields of an instance.
const (
	maxFieldChanges     = 8
	maxFieldChangeBytes = 48 // of the old and of the new value
)

// changedFields compares the fields that clients set.
// It returns nil if one of the instances is nil.
func changedFields(old, next *registry.Instance) (changes []FieldChange) {
	if old == nil || next == nil {
		return nil
	}
	add := func(field, from, to string) {
		changes = append(changes, FieldChange{
			Field: field,
			Old:   truncate(from, maxFieldChangeBytes),
			New:   truncate(to, maxFieldChangeBytes),
		})
	}

	if old.Address != next.Address {
		add("address", old.Address, next.Address)
	}
	if old.Port != next.Port {
		add("port", strconv.Itoa(old.Port), strconv.Itoa(next.Port))
	}
	if old.Identity != next.Identity {
		add("identity", strconv.FormatBool(old.Identity), strconv.FormatBool(next.Identity))
	}
	if old.Zone != next.Zone {
		add("zone", old.Zone, next.Zone)
	}
	if old.Weight != next.Weight {
		add("weight", strconv.Itoa(old.Weight), strconv.Itoa(next.Weight))
	}
	if !sameSet(old.Tags, next.Tags, func(a, b string) bool { return a == b }) {
		add("tags", strings.Join(old.Tags, ","), strings.Join(next.Tags, ","))
	}
	oldLease := cmp.Or(old.Lease, &registry.Lease{})
	nextLease := cmp.Or(next.Lease, &registry.Lease{})
	if oldLease.TTL != nextLease.TTL {
		add("lease.ttl", oldLease.TTL.String(), nextLease.TTL.String())
	}
	if oldLease.DeregisterAfter != nextLease.DeregisterAfter {
		add("lease.deregister_after", oldLease.DeregisterAfter.String(), nextLease.DeregisterAfter.String())
	}
	if !sameSet(old.Checks, next.Checks, registry.Check.SameDefinition) {
		add("checks", "", "")
	}
	if next.Supersedes(old.RegistrationID) {
		add(ProcessField, "", "")
	}

	firstMetadata := len(changes)
	for key, from := range old.Metadata {
		if to, ok := next.Metadata[key]; !ok || from != to {
			add("metadata."+key, from, to)
		}
	}
	for key, to := range next.Metadata {
		if _, ok := old.Metadata[key]; !ok {
			add("metadata."+key, "", to)
		}
	}
	// The order of a map is random, but all nodes must record the same list.
	slices.SortFunc(changes[firstMetadata:], compareVersionFirst)

	if len(changes) > maxFieldChanges {
		changes = slices.Concat(changes[:maxFieldChanges], []FieldChange{{Field: "…"}})
	}
	return changes
}

// compareVersionFirst keeps other metadata from displacing the version, which marks a release.
func compareVersionFirst(a, b FieldChange) int {
	sortKey := func(change FieldChange) string {
		if change.Field == VersionField {
			return ""
		}
		return change.Field
	}
	return strings.Compare(sortKey(a), sortKey(b))
}

// sameSet reports whether two lists without duplicates have the same elements in any order.
func sameSet[T any](a, b []T, equal func(T, T) bool) bool {
	return len(a) == len(b) && !slices.ContainsFunc(a, func(x T) bool {
		return !slices.ContainsFunc(b, func(y T) bool { return equal(x, y) })
	})
}

// truncate shortens a string without cutting a character into pieces. It returns a copy, because a
// substring could keep a whole registration in memory.
func truncate(text string, maxBytes int) string {
	if len(text) > maxBytes {
		text = strings.ToValidUTF8(text[:maxBytes], "")
	}
	return strings.Clone(text)
}
