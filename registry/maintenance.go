package registry

import "time"

// MaintenanceRetention is how long the maintenance of a deregistered instance is retained. It
// continues if the instance is registered again in time, so that the restart of an application does
// not undo the decision of an operator.
const MaintenanceRetention = 24 * time.Hour

// maxRetained limits the maintenances that a [Registry] retains. Beyond it, the oldest one ends.
const maxRetained = 10_000

// Maintenance takes an instance out of discovery without deregistering it.
type Maintenance struct {
	Enabled bool   `json:"enabled" bexpr:"enabled"`
	Reason  string `json:"reason,omitempty" bexpr:"reason"`

	// Host names a host in maintenance, if that is the only reason for the maintenance of the
	// instance. Only a server sets it. The maintenance of the instance then ends together with the
	// maintenance of the host.
	Host string `json:"host,omitempty" bexpr:"host"`
}

// Validate returns an [InvalidError] unless the reason is a printable string of at most
// [MaxReasonBytes].
func (m Maintenance) Validate() error { return validateText("reason", m.Reason, 0, MaxReasonBytes) }

// retainedMaintenances holds the maintenances of the instances that were deregistered from a
// [Registry].
type retainedMaintenances map[instanceKey]retainedMaintenance

type instanceKey struct{ service, id string }

type retainedMaintenance struct {
	maintenance Maintenance
	since       Revision // of the deregistration
}

// add retains the maintenance of a deregistered instance.
func (r retainedMaintenances) add(i *Instance, at Revision) {
	if len(r) == maxRetained {
		var oldest instanceKey
		oldestIndex := at.Index
		for key, m := range r {
			if m.since.Index < oldestIndex {
				oldest = key
				oldestIndex = m.since.Index
			}
		}
		delete(r, oldest)
	}
	r[instanceKey{i.Service, i.ID}] = retainedMaintenance{maintenance: i.Maintenance, since: at}
}

// take removes and returns the maintenance of an instance.
// The result is disabled if there is none, or if it has ended.
func (r retainedMaintenances) take(service, id string, now Time) Maintenance {
	m := r[instanceKey{service, id}]
	delete(r, instanceKey{service, id})
	if now >= m.since.Time+Time(MaintenanceRetention.Milliseconds()) {
		return Maintenance{}
	}
	return m.maintenance
}
