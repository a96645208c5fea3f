package catalog

import (
	"cmp"

	"github.com/musterhq/muster/registry"
)

// validateStored checks an instance of a backup: the fields of its registration, and those that operations have set since. It accepts
// every instance that valid operations can produce.
func validateStored(i *registry.Instance) error {
	reported := registry.Report{Status: cmp.Or(i.Reported.Status, registry.Healthy), Output: i.Reported.Output}
	err := cmp.Or(i.Validate(), registry.Report{Status: i.Status}.Validate(""), reported.Validate(""), i.Maintenance.Validate(),
		registry.Report{Status: registry.Unhealthy, Output: i.HostFailure}.Validate(""), validateTime("status_since", i.StatusSince))
	for _, c := range i.Checks {
		err = cmp.Or(err, registry.Report{Status: c.Status, Output: c.Output}.Validate(c.Name), validateTime("changed_at", c.ChangedAt))
	}
	switch {
	case i.Lease != nil:
		err = cmp.Or(err, validateTime("lease.expired_at", i.Lease.ExpiredAt))
	case err == nil && i.Expired:
		err = &registry.InvalidError{Field: "expired", Reason: "needs a lease"}
	}
	return err
}

// validateTime refuses a time that clients could not read, because RFC 3339 has four digits for the year.
func validateTime(field string, t registry.Time) error {
	if year := t.Time().Year(); year < 0 || year > 9999 {
		return &registry.InvalidError{Field: field, Reason: "must be in the years 0 to 9999"}
	}
	return nil
}
