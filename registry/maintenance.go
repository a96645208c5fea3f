package registry

import (
	"slices"
	"time"
)

// DefaultMaintenanceRetention is how long the maintenance of a deregistered instance is retained. It continues if the
// instance is registered again in time, so that the restart of a program does not undo the decision of an operator.
const DefaultMaintenanceRetention = 24 * time.Hour

// maxRetained limits the maintenances that a [Registry] retains. Beyond it, the oldest one ends.
const maxRetained = 10_000

// Maintenance takes an instance out of discovery without deregistering it.
type Maintenance struct {
	Enabled bool   `json:"enabled" bexpr:"enabled"`
	Reason  string `json:"reason,omitempty" bexpr:"reason"`
}

// Validate returns an [InvalidError] unless the reason is a printable text of at most [MaxReasonBytes].
func (m Maintenance) Validate() error { return validateText("reason", m.Reason, 0, MaxReasonBytes) }

// retainedMaintenances holds the maintenances of the instances that were deregistered from a [Registry], the oldest first.
type retainedMaintenances []retainedMaintenance

type retainedMaintenance struct {
	service, id string
	maintenance Maintenance
	until       Time
}

// add retains the maintenance of a deregistered instance.
func (r *retainedMaintenances) add(i *Instance, now Time) {
	if len(*r) == maxRetained {
		*r = (*r)[1:]
	}
	until := now + Time(DefaultMaintenanceRetention.Milliseconds())
	*r = append(*r, retainedMaintenance{i.Service, i.ID, i.Maintenance, until})
}

// take removes and returns the maintenance of an instance. It is disabled if there is none.
func (r *retainedMaintenances) take(service, id string, now Time) Maintenance {
	*r = slices.DeleteFunc(*r, func(m retainedMaintenance) bool { return m.until <= now })
	for n, m := range *r {
		if m.service == service && m.id == id {
			*r = slices.Delete(*r, n, n+1)
			return m.maintenance
		}
	}
	return Maintenance{}
}
