package operation

import (
	"slices"

	"github.com/musterhq/muster/internal/registry/consulhost"
	"github.com/musterhq/muster/registry"
)

// Register creates an instance or replaces the one with the same service and ID.
// [registry.Registry.Register] describes what it keeps.
type Register struct {
	Instance registry.Instance // normalized; the registry keeps its slices, maps and pointers without a copy
	If       Precondition

	// Reregister means that the process has registered the instance before. So it is not a new
	// process, and the operation fails with [registry.ErrSuperseded] if the instance has another
	// registration ID.
	Reregister bool

	// Report is the health that the registering process reports in the same write, so that an
	// unhealthy instance is never in discovery. It is normalized, and zero for none.
	Report registry.Report

	// HostIndex is the index at which a named host of Consul's API was read, or 0. It keeps one
	// tenant from changing the address of the host while another tenant adds an instance to it. A
	// new instance is refused if the record of the host has changed since this index. A change of
	// the record is refused if the host has gained an instance since then.
	HostIndex uint64
}

// Target returns the instance to register.
func (r Register) Target() (service, id string) { return r.Instance.Service, r.Instance.ID }

// HasReport reports whether the registration includes a health report.
func (r Register) HasReport() bool { return r.Report != registry.Report{} }

// Validate checks the instance, the report and the precondition.
func (r Register) Validate() error {
	if err := consulhost.ValidateID(&r.Instance); err != nil {
		return err
	}
	if err := r.Instance.Validate(); err != nil {
		return err
	}
	if r.HasReport() {
		if err := r.Report.Validate(""); err != nil {
			return err
		}
	}
	return r.If.validate()
}

// Next implements [Operation].
func (r Register) Next(old *registry.Instance, at registry.Revision) (*registry.Instance, error) {
	if err := r.If.check(old, r.Instance.Service, r.Instance.ID); err != nil {
		return nil, err
	}
	if r.Reregister && old != nil {
		if err := old.CheckRegistrationID(r.Instance.RegistrationID); err != nil {
			return nil, err
		}
	}
	if r.If.Match != 0 {
		// The sender has seen the current process, so this is no late request of an earlier one. It may
		// give the instance back to a process that was superseded.
		old = withoutSuperseded(old, r.Instance.RegistrationID)
	}
	next, err := at.Register(old, r.Instance)
	if err != nil || !r.HasReport() {
		return next, err
	}
	return at.RegisterReport(old, next, r.Report), nil
}

// withoutSuperseded returns an instance that does not list a process as superseded.
func withoutSuperseded(i *registry.Instance, registrationID string) *registry.Instance {
	n := slices.Index(i.Superseded, registrationID)
	if n < 0 {
		return i
	}
	i = i.Clone()
	i.Superseded = slices.Delete(i.Superseded, n, n+1)
	return i
}

// Deregister removes an instance. It fails with [registry.ErrInstanceNotFound] if the instance does
// not exist, even if a precondition was set.
type Deregister struct {
	Service, ID string
	If          Precondition

	RegistrationID string // of the requesting process, or empty; see [registry.Instance.RegistrationID]

	// Exit says how the process of the instance has ended, if nobody has told it to stop. It is nil
	// after a requested stop.
	Exit *registry.Exit
}

// Target returns the instance to remove.
func (d Deregister) Target() (service, id string) { return d.Service, d.ID }

// Validate checks the names, the precondition and the exit.
func (d Deregister) Validate() error {
	if err := registry.ValidateNames(d.Target()); err != nil {
		return err
	}
	if err := d.If.validate(); err != nil {
		return err
	}
	if d.Exit != nil {
		if err := d.Exit.Validate(); err != nil {
			return err
		}
	}
	return registry.ValidateRegistrationID(d.RegistrationID)
}

// Next implements [Operation].
func (d Deregister) Next(old *registry.Instance, _ registry.Revision) (*registry.Instance, error) {
	if old == nil {
		return nil, instanceNotFound(d.Service, d.ID)
	}
	if err := old.CheckRegistrationID(d.RegistrationID); err != nil {
		return nil, err
	}
	return nil, d.If.check(old, d.Service, d.ID)
}
