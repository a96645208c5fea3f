package registry

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// Operation is a change to one instance. Clients request [Register], [Deregister], [ReportHealth] and [SetMaintenance]. The
// registry itself proposes [ExpireLease], [ReviveLease], [DeregisterExpired] and [UpdateCheck].
type Operation interface {
	// Target returns the instance that the operation changes.
	Target() (service, id string)

	// Validate checks the operation without a state. Call it before the operation is proposed. [Txn.Apply] does not
	// call it, so that an old log entry has the same result under newer rules.
	Validate() error

	// next returns the new version of an instance, which is nil if the instance does not exist. It returns old if nothing
	// changes. It must not modify old. It sets ModifyIndex to the index if watchers must see the change.
	next(old *Instance, index uint64) (*Instance, error)
}

// Result is the outcome of an operation.
type Result struct {
	Instance *Instance // the new version, or the last one if the instance was removed; nil if it does not exist
	Created  bool
	Changed  bool // whether watchers see the change
}

// Precondition makes an operation fail with [ErrPreconditionFailed] unless the instance has the expected version. The zero
// Precondition always holds.
type Precondition struct {
	Match  uint64 // the expected ModifyIndex, unless it is 0
	Absent bool   // the instance must not exist
}

func (p Precondition) validate() error {
	if p.Match != 0 && p.Absent {
		return invalid("if", "can't require both a modify_index and that the instance does not exist")
	}
	return nil
}

func (p Precondition) check(old *Instance, service, id string) error {
	switch {
	case p.Absent && old != nil:
		return fmt.Errorf("%w: instance %q of service %q exists, with modify_index %d",
			ErrPreconditionFailed, id, service, old.ModifyIndex)
	case p.Match != 0 && old == nil:
		return fmt.Errorf("%w: instance %q of service %q does not exist", ErrPreconditionFailed, id, service)
	case p.Match != 0 && p.Match != old.ModifyIndex:
		return fmt.Errorf("%w: instance %q of service %q has modify_index %d, not %d",
			ErrPreconditionFailed, id, service, old.ModifyIndex, p.Match)
	}
	return nil
}

// Register creates an instance or replaces the one with the same service and ID.
//
// Registering the same document again only starts a new lease. Another document keeps the maintenance, the last report and
// the results of checks with the same definition. But the report and the results are dropped if the address or the port has
// changed, or if the lease has expired: they describe another process.
//
// Another [Instance.RegistrationID] is a change too. A registration without an ID keeps the current one.
type Register struct {
	Instance Instance // normalized; the registry keeps what it points to
	If       Precondition

	// Again means that the process has registered the instance before. So it is not a new process, and the operation fails
	// with [ErrSuperseded] if the instance has another registration ID.
	Again bool
}

// Target returns the instance to register.
func (r Register) Target() (service, id string) { return r.Instance.Service, r.Instance.ID }

// Validate checks the instance and the precondition.
func (r Register) Validate() error { return cmp.Or(r.Instance.Validate(), r.If.validate()) }

func (r Register) next(old *Instance, index uint64) (*Instance, error) {
	if err := r.If.check(old, r.Instance.Service, r.Instance.ID); err != nil {
		return nil, err
	}
	i := r.Instance
	if err := i.setRegistrationIDs(old, r.Again); err != nil {
		return nil, err
	}
	if old != nil && !old.Expired && old.RegistrationID == i.RegistrationID && old.sameDocument(&i) {
		return old.withNewLease(index), nil
	}

	i.Checks = slices.Clone(i.Checks) // The only part that is changed below.
	i.CreateIndex, i.ModifyIndex, i.Incarnation = index, index, index
	i.Reported, i.Maintenance = Report{}, Maintenance{}
	i.Expired, i.LeaseIndex = false, 0
	if i.Lease != nil {
		i.LeaseIndex = index
	}
	if old != nil {
		i.CreateIndex, i.Maintenance = old.CreateIndex, old.Maintenance
	}
	sameEndpoint := old != nil && !old.Expired && old.Address == i.Address && old.Port == i.Port
	if sameEndpoint {
		i.Reported = old.Reported
	}
	for n := range i.Checks {
		c := &i.Checks[n]
		c.setResult(checkResult{status: Unknown})
		if !sameEndpoint {
			continue
		}
		if before := old.checkIndex(c.Name); before >= 0 && old.Checks[before].SameDefinition(*c) {
			c.setResult(old.Checks[before].result())
		}
	}
	i.updateStatus()
	return &i, nil
}

// maxSuperseded limits [Instance.Superseded]. A few are enough, because a process stops after its next heartbeat.
const maxSuperseded = 4

// setRegistrationIDs sets the registration IDs of an instance that replaces old, which may be nil.
func (i *Instance) setRegistrationIDs(old *Instance, again bool) error {
	switch {
	case old == nil:
		i.Superseded = nil
	case slices.Contains(old.Superseded, i.RegistrationID), again && old.Supersedes(i.RegistrationID):
		return superseded(old)
	case old.Supersedes(i.RegistrationID):
		i.Superseded = append([]string{old.RegistrationID}, old.Superseded[:min(len(old.Superseded), maxSuperseded-1)]...)
	default:
		i.RegistrationID, i.Superseded = cmp.Or(i.RegistrationID, old.RegistrationID), old.Superseded
	}
	// A decoded text shares its memory with the whole registration, which later versions must not keep alive.
	i.RegistrationID = strings.Clone(i.RegistrationID)
	return nil
}

// Deregister removes an instance. It fails with [ErrInstanceNotFound] if the instance does not exist, even if a
// precondition was set.
type Deregister struct {
	Service, ID string
	If          Precondition

	RegistrationID string // of the requesting process, or empty; see [Instance.RegistrationID]
}

// Target returns the instance to remove.
func (d Deregister) Target() (service, id string) { return d.Service, d.ID }

// Validate checks the names and the precondition.
func (d Deregister) Validate() error {
	return cmp.Or(validateTarget(d), d.If.validate(), ValidateRegistrationID("registration_id", d.RegistrationID))
}

func (d Deregister) next(old *Instance, _ uint64) (*Instance, error) {
	if old == nil {
		return nil, instanceNotFound(d.Service, d.ID)
	}
	if old.Supersedes(d.RegistrationID) {
		return nil, superseded(old)
	}
	return nil, d.If.check(old, d.Service, d.ID)
}

// ReportHealth reports the health of an instance or the result of one of its checks. Watchers do not see a change of
// the output alone.
type ReportHealth struct {
	Service, ID string
	Check       string // the name of a check; empty for the instance itself
	Report      Report // normalized

	RegistrationID string // of the requesting process, or empty; see [Instance.RegistrationID]
}

// Target returns the instance that the report is about.
func (r ReportHealth) Target() (service, id string) { return r.Service, r.ID }

// Validate checks the names and the report.
func (r ReportHealth) Validate() error {
	if err := cmp.Or(validateTarget(r), ValidateRegistrationID("registration_id", r.RegistrationID)); err != nil {
		return err
	}
	statuses := []Status{Healthy, Unhealthy, Unknown}
	if r.Check != "" {
		statuses = append(statuses, Warning)
	}
	switch output := r.Report.Output; {
	case !slices.Contains(statuses, r.Report.Status):
		return invalid("status", "must be one of %q, not %q", statuses, r.Report.Status)
	case len(output) > MaxOutputBytes:
		return tooLong("output", len(output), MaxOutputBytes)
	case !utf8.ValidString(output):
		return invalid("output", "is not valid UTF-8")
	}
	return nil
}

func (r ReportHealth) next(old *Instance, index uint64) (*Instance, error) {
	if old == nil {
		return nil, instanceNotFound(r.Service, r.ID)
	}
	if old.Supersedes(r.RegistrationID) {
		return nil, superseded(old)
	}
	if r.Check != "" {
		n := old.checkIndex(r.Check)
		if n < 0 {
			return nil, fmt.Errorf("%w: %q of instance %q of service %q", ErrCheckNotFound, r.Check, r.ID, r.Service)
		}
		return old.withCheckResult(n, checkResult{status: r.Report.Status, output: r.Report.Output}, index), nil
	}
	if r.Report == old.Reported {
		return old, nil
	}
	i := *old
	i.Reported = r.Report
	if r.Report.Status != old.Reported.Status {
		i.ModifyIndex = index
		i.updateStatus()
	}
	return &i, nil
}

// UpdateCheck stores the result of a health check that the registry ran. It has no effect if the instance was
// registered with another document in the meantime, or no longer has the check.
type UpdateCheck struct {
	Service, ID string
	Incarnation uint64 // [Instance.Incarnation] of the checked instance
	Check       string // the name of the check

	Report    Report // normalized
	Preserved bool   // see [Check.Preserved]
	TimedOut  bool   // the check is unhealthy because the instance does not answer

	Cause Cause
}

// Target returns the checked instance.
func (u UpdateCheck) Target() (service, id string) { return u.Service, u.ID }

// Validate returns nil: only the registry itself proposes this operation.
func (u UpdateCheck) Validate() error { return nil }

func (u UpdateCheck) next(old *Instance, index uint64) (*Instance, error) {
	if old == nil || old.Incarnation != u.Incarnation {
		return old, nil
	}
	n := old.checkIndex(u.Check)
	if n < 0 {
		return old, nil
	}
	result := checkResult{status: u.Report.Status, output: u.Report.Output, preserved: u.Preserved}
	return old.withCheckResult(n, result, index), nil
}
