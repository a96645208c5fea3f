package operation

import (
	"github.com/musterhq/muster/registry"
)

// SetMaintenance starts or ends the maintenance of an instance. Registrations do not end it.
//
// It also ends the maintenance that is retained for a deregistered instance. The instance in the
// result then has only its service and ID.
type SetMaintenance struct {
	Service, ID string
	Maintenance registry.Maintenance
}

// Target returns the instance to change.
func (s SetMaintenance) Target() (service, id string) { return s.Service, s.ID }

// Validate checks the names and the reason.
func (s SetMaintenance) Validate() error {
	if err := registry.ValidateNames(s.Target()); err != nil {
		return err
	}
	return s.Maintenance.Validate()
}

// Next implements [Operation].
func (s SetMaintenance) Next(old *registry.Instance, at registry.Revision) (*registry.Instance, error) {
	if old == nil {
		return nil, instanceNotFound(s.Service, s.ID)
	}
	return at.SetMaintenance(old, s.Maintenance), nil
}
