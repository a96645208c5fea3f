package operation

import (
	"github.com/musterhq/muster/registry"
)

// ReportHealth reports the health of an instance or the result of one of its checks. Watchers do
// not see a change of the output alone.
type ReportHealth struct {
	Service, ID string
	Check       string          // the name of a check; empty for the instance itself
	Report      registry.Report // normalized

	RegistrationID string // of the requesting process, or empty; see [registry.Instance.RegistrationID]
}

// Target returns the instance that the report is about.
func (r ReportHealth) Target() (service, id string) { return r.Service, r.ID }

// Validate checks the names and the report.
func (r ReportHealth) Validate() error {
	if err := registry.ValidateNames(r.Target()); err != nil {
		return err
	}
	if err := registry.ValidateRegistrationID(r.RegistrationID); err != nil {
		return err
	}
	return r.Report.Validate(r.Check)
}

// Next implements [Operation].
func (r ReportHealth) Next(old *registry.Instance, at registry.Revision) (*registry.Instance, error) {
	if old == nil {
		return nil, instanceNotFound(r.Service, r.ID)
	}
	if err := old.CheckRegistrationID(r.RegistrationID); err != nil {
		return nil, err
	}
	return at.ReportHealth(old, r.Check, r.Report, r.RegistrationID)
}

// UpdateCheck stores the result of a health check that the registry ran. It has no effect if the
// instance was registered with another document in the meantime, or no longer has the check.
type UpdateCheck struct {
	Service, ID string
	Incarnation uint64 // [registry.Instance.Incarnation] of the checked instance
	Check       string // the name of the check

	Report    registry.Report      // normalized
	Reason    registry.CheckReason // see [registry.Check.Reason]
	HoldTime  registry.Duration    // see [registry.Check.HoldTime]
	Preserved bool                 // see [registry.Check.Preserved]

	Cause Cause
}

// Target returns the checked instance.
func (u UpdateCheck) Target() (service, id string) { return u.Service, u.ID }

// Validate checks the names, the result and the cause.
func (u UpdateCheck) Validate() error {
	if u.Check == "" || !validText(u.Check, registry.MaxConsulCheckIDBytes) {
		return invalid("check", "must be a valid check name, not %.200q", u.Check)
	}
	if err := validateWithCause(u, u.Cause); err != nil {
		return err
	}
	if err := u.Reason.Validate(); err != nil {
		return err
	}
	return u.Report.Validate(u.Check)
}

// Next implements [Operation].
func (u UpdateCheck) Next(old *registry.Instance, at registry.Revision) (*registry.Instance, error) {
	sameIncarnation := old != nil && old.Incarnation == u.Incarnation
	if !sameIncarnation || old.Check(u.Check) == nil {
		return old, nil
	}
	return at.SetCheckResult(old, &registry.Check{
		Name:      u.Check,
		Status:    u.Report.Status,
		Output:    u.Report.Output,
		Reason:    u.Reason,
		HoldTime:  u.HoldTime,
		Preserved: u.Preserved,
	})
}
