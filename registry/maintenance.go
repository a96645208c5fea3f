package registry

import "time"

// MaintenanceRetention is how long the registry remembers that a deregistered instance was in
// maintenance. If the instance registers again within this period, it is still in maintenance, so
// restarting an application does not undo an operator's decision.
const MaintenanceRetention = 24 * time.Hour

// maxRetained limits the maintenances that a [Registry] retains. Beyond it, the oldest one ends.
const maxRetained = 10_000

// Maintenance describes an instance's maintenance mode. An instance in maintenance stays registered
// but is excluded from discovery.
type Maintenance struct {
	Enabled bool   `json:"enabled" bexpr:"enabled"`
	Reason  string `json:"reason,omitempty" bexpr:"reason"`

	// Host is the name of the instance's host (a node, in Consul's terms). It is set only if the
	// instance inherited its maintenance mode from that host. In that case, the instance leaves
	// maintenance when the host does. Only a Muster server sets this field.
	Host string `json:"host,omitempty" bexpr:"host"`
}

// Validate returns an [InvalidError] if Reason contains unprintable characters or is longer than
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
