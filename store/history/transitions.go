package history

import (
	"cmp"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
)

// Transition is the record of an instance. From and To are equal if only its registration or the
// reason of its maintenance has changed, if the lease of an unhealthy instance has expired, or if a
// process with its ID has exited without ever being registered.
type Transition struct {
	Header
	ID       string
	Version  string // shortened
	Address  string
	From, To Condition
	Cause    *Cause // never nil; transitions may share it
}

// Condition summarizes an instance in its history. The numbers are part of the replicated state.
type Condition uint8

// The conditions.
const (
	ConditionAbsent Condition = iota // not registered
	ConditionHealthy
	ConditionUnhealthy
	ConditionUnknown
	ConditionMaintenance // with any status

	NumConditions // one more than the highest condition
)

// ConditionOf returns the condition of an instance, which may be nil.
func ConditionOf(i *registry.Instance) Condition {
	switch {
	case i == nil:
		return ConditionAbsent
	case i.Maintenance.Enabled:
		return ConditionMaintenance
	case i.Status == registry.Healthy:
		return ConditionHealthy
	case i.Status == registry.Unhealthy:
		return ConditionUnhealthy
	default:
		return ConditionUnknown
	}
}

// String returns the code of the condition in the API and in metrics.
func (c Condition) String() string {
	return [NumConditions]string{"absent", "healthy", "unhealthy", "unknown", "maintenance"}[c]
}

// CauseCode is the reason code of a [Transition]. The numbers are part of the replicated state.
type CauseCode uint8

// The cause codes.
const (
	CauseRegistered CauseCode = iota + 1
	CauseDeregistered
	CauseReported
	CauseMaintenance
	CauseLeaseExpired
	CauseLeaseRevived
	CauseLeaseReaped // the instance was deregistered by the leader; see [operation.DeregisterExpired]
	CauseCheckPassed
	CauseCheckFailed  // the instance responded that it is unhealthy, or refused the connection
	CauseCheckTimeout // the instance did not respond
	CauseCheckNotRun  // the check could not run, for example because its address is forbidden
	CauseRestored     // an operator replaced the whole state with a snapshot
	CauseHost         // a check of the instance's host has changed
	CauseExited       // the process has ended without being told to stop, and was deregistered
	CauseStartFailed  // the process has ended before it was healthy, and may never have been registered

	NumCauses // one more than the highest code
)

// String returns the name of the code in the API and in metrics.
func (c CauseCode) String() string {
	return [NumCauses]string{
		CauseRegistered:   "registered",
		CauseDeregistered: "deregistered",
		CauseReported:     "reported",
		CauseMaintenance:  "maintenance",
		CauseLeaseExpired: "lease_expired",
		CauseLeaseRevived: "lease_revived",
		CauseLeaseReaped:  "lease_reaped",
		CauseCheckPassed:  "check_passed",
		CauseCheckFailed:  "check_failed",
		CauseCheckTimeout: "check_silent",
		CauseCheckNotRun:  "check_not_run",
		CauseRestored:     "restored",
		CauseHost:         "host",
		CauseExited:       "exited",
		CauseStartFailed:  "start_failed",
	}[c]
}

// MaxTextBytes limits [Cause.Text].
const MaxTextBytes = 256

// Cause has the code of a [Transition], and the facts that belong to it.
type Cause struct {
	Code CauseCode

	// NewProcess means that another process has registered the instance, although the previous one
	// had not deregistered it.
	NewProcess bool

	// NewVersion marks the registration that brings a release: the history has instances of the
	// service, but none with this version and no rollout of it.
	NewVersion bool

	Check string // the name of the check; empty for the instance as a whole
	Text  string // the output of the check or report, or the reason of the maintenance; shortened
	Host  string // whose maintenance has begun, changed or ended; empty for the instance's own

	operation.Cause // which nodes observed it, and which period ran out

	Changes []FieldChange // how the registration differs from the one that it replaced
	Exit    *Exit         // only with [CauseExited] and [CauseStartFailed]
}

// plainCauses has the causes that consist of only a code. Most registrations and deregistrations
// point to one of these, which saves an allocation for each. The array is never modified.
var plainCauses = func() (causes [NumCauses]Cause) {
	for code := range NumCauses {
		causes[code].Code = code
	}
	return causes
}()

// shared returns a pointer to an equal cause, which must not be changed.
func (c Cause) shared() *Cause {
	if plain := &plainCauses[c.Code]; c.equal(plain) {
		return plain
	}
	return new(c) // A pointer to the parameter would always allocate memory.
}

func (c *Cause) equal(other *Cause) bool {
	return c.Code == other.Code &&
		c.NewProcess == other.NewProcess &&
		c.NewVersion == other.NewVersion &&
		c.Check == other.Check &&
		c.Text == other.Text &&
		c.Host == other.Host &&
		c.Period == other.Period &&
		c.Since == other.Since &&
		slices.Equal(c.SeenBy, other.SeenBy) &&
		slices.Equal(c.Changes, other.Changes) &&
		pointToEqual(c.Exit, other.Exit)
}

// IsLostHeartbeat reports whether the lease of the instance has expired, and not that of a check.
func (c *Cause) IsLostHeartbeat() bool { return c.Code == CauseLeaseExpired && c.Check == "" }

// Explain returns the cause of a change. It leaves out what depends on earlier records, such as
// [Cause.NewVersion]. The result is part of the replicated state, so it must be the same on all
// nodes.
func Explain(change operation.Change) (cause Cause) {
	switch op := change.Op.(type) {
	case nil: // The changes of a restore have no operation.
		cause = Cause{Code: CauseRestored, Changes: changedFields(change.Old, change.New)}
	case operation.Register:
		cause = Cause{Code: CauseRegistered, Changes: changedFields(change.Old, change.New), Text: op.Report.Output}
		cause.NewProcess = change.Old != nil && change.New.Supersedes(change.Old.RegistrationID)
	case operation.Deregister:
		cause = Cause{Code: CauseDeregistered}
		if op.Exit != nil {
			cause = Cause{Code: CauseExited, Exit: newExit(*op.Exit)}
		}
	case operation.ReportHealth:
		cause = Cause{Code: CauseReported, Check: op.Check, Text: op.Report.Output}
	case operation.SetMaintenance:
		cause = Cause{Code: CauseMaintenance, Text: op.Maintenance.Reason}
	case operation.ExpireLease:
		cause = Cause{Code: CauseLeaseExpired, Check: op.Check, Cause: op.Cause}
	case operation.ReviveLease:
		cause = Cause{Code: CauseLeaseRevived, Cause: op.Cause}
	case operation.DeregisterExpired:
		cause = Cause{Code: CauseLeaseReaped, Check: op.Check, Cause: op.Cause}
	case operation.FollowHost, operation.FollowHostMaintenance:
		cause = Cause{Code: CauseHost, Check: change.New.FailingHostCheck}
		if m := change.New.Maintenance; m != change.Old.Maintenance {
			cause = Cause{Code: CauseMaintenance, Text: m.Reason, Host: cmp.Or(m.Host, change.Old.Maintenance.Host)}
		}
	case operation.UpdateCheck:
		cause = Cause{Code: causeOfCheck(op), Check: op.Check, Text: op.Report.Output, Cause: op.Cause}
	}

	// The strings are copied, because a substring would keep the whole operation in memory.
	cause.Check = strings.Clone(cause.Check)
	cause.Text = truncate(cause.Text, MaxTextBytes)
	cause.Host = strings.Clone(cause.Host)
	cause.SeenBy = slices.Clone(cause.SeenBy)
	for n, node := range cause.SeenBy {
		cause.SeenBy[n] = strings.Clone(node)
	}
	return cause
}

func causeOfCheck(op operation.UpdateCheck) CauseCode {
	switch {
	case op.Report.Status == registry.Unknown:
		return CauseCheckNotRun
	case op.Report.Status != registry.Unhealthy:
		return CauseCheckPassed
	case op.Reason == registry.ReasonTimeout:
		return CauseCheckTimeout
	default:
		return CauseCheckFailed
	}
}

// truncate shortens a string without cutting a character into pieces. It returns a copy, because a
// substring could keep a whole registration in memory.
func truncate(text string, maxBytes int) string {
	if len(text) > maxBytes {
		text = strings.ToValidUTF8(text[:maxBytes], "")
	}
	return strings.Clone(text)
}

// copyStrings copies the strings with one allocation, because a substring would keep the whole
// registration in memory.
func (t *Transition) copyStrings() {
	if len(t.Version) > MaxVersionBytes {
		t.Version = truncate(t.Version, MaxVersionBytes)
	}
	copied := t.Service + t.ID + t.Version + t.Address
	for _, field := range [...]*string{&t.Service, &t.ID, &t.Version, &t.Address} {
		length := len(*field)
		*field = copied[:length]
		copied = copied[length:]
	}
}

func (t *Transition) budget() budget {
	switch {
	case t.From != t.To, t.Cause.NewProcess, t.Cause.NewVersion, t.Cause.IsLostHeartbeat():
		return budgetConditions
	case t.Cause.Code == CauseStartFailed:
		return budgetFailedStarts
	default:
		return budgetUpdates
	}
}

func (t *Transition) size() int {
	size := transitionBytes + len(t.ID) + len(t.Version) + len(t.Address)
	c := t.Cause
	if c.equal(&plainCauses[c.Code]) {
		return size
	}
	size += causeBytes + len(c.Check) + len(c.Text) + len(c.Host) + sizeOfStrings(c.SeenBy) + sizeOfChanges(c.Changes)
	if c.Exit != nil {
		size += exitBytes + len(c.Exit.Signal)
	}
	return size
}

func (t *Transition) isComplete() bool {
	if t.ID == "" || t.Cause == nil || t.Cause.Code == 0 {
		return false
	}
	needsExit := t.Cause.Code == CauseExited || t.Cause.Code == CauseStartFailed
	return needsExit == (t.Cause.Exit != nil)
}

func (t *Transition) fields(c *codec.Coder) {
	codec.String(c, 1, "id", &t.ID)
	codec.String(c, 2, "version", &t.Version)
	codec.String(c, 3, "address", &t.Address)
	codec.Enum(c, 4, "from", &t.From, NumConditions)
	codec.Enum(c, 5, "to", &t.To, NumConditions)
	codec.Optional(c, 6, "cause", &t.Cause, func(cause *Cause) { cause.fields(c) })
}

func (c *Cause) fields(coder *codec.Coder) {
	codec.Enum(coder, 1, "cause", &c.Code, NumCauses)
	codec.Bool(coder, 2, "new_process", &c.NewProcess)
	codec.Bool(coder, 3, "new_version", &c.NewVersion)
	codec.String(coder, 4, "check", &c.Check)
	codec.String(coder, 5, "text", &c.Text)
	codec.String(coder, 6, "host", &c.Host)
	codec.Cause(coder, 7, "observation", &c.Cause)
	changeFields(coder, 8, &c.Changes)
	codec.Optional(coder, 9, "exit", &c.Exit, func(e *Exit) { e.fields(coder) })
}
