package api

import (
	"time"

	"github.com/musterhq/muster/registry"
)

// Limits of requests.
const (
	MaxOperations = 512    // operations in a batch
	MaxHeartbeats = 10_000 // heartbeats in a request
	MaxDigest     = 64     // characters of a heartbeat's digest
	MaxDrain      = time.Minute
)

// InstanceName identifies an instance.
type InstanceName struct {
	Service string `json:"service"`
	ID      string `json:"id"`
}

// Registrations, health reports and maintenance requests return the [registry.Instance] as stored.
// It is also the body of a registration.

// HealthReport is the body of PUT .../health.
type HealthReport struct {
	Status registry.Status `json:"status"`
	Output string          `json:"output,omitempty"`
	Check  string          `json:"check,omitempty"` // empty for the instance itself

	RegistrationID string `json:"registration_id,omitempty"` // see [registry.Instance.RegistrationID]
}

// MaintenanceRequest is the body of PUT .../maintenance.
// Enabled is a pointer because it is required.
type MaintenanceRequest struct {
	Enabled *bool  `json:"enabled"`
	Reason  string `json:"reason,omitempty"`
}

// MaintenanceList is the response to GET /v1/maintenance.
type MaintenanceList struct {
	Index     uint64                 `json:"index"`     // of the whole state
	Instances []MaintenanceEntry     `json:"instances"` // ordered by service and id
	Hosts     []registry.Maintenance `json:"hosts,omitempty"`
}

// MaintenanceEntry is an instance in maintenance.
type MaintenanceEntry struct {
	Service    string `json:"service"`
	ID         string `json:"id"`
	Reason     string `json:"reason,omitempty"`
	Host       string `json:"host,omitempty"` // see [registry.Maintenance.Host]
	Registered bool   `json:"registered"`

	// Until is when the maintenance of a deregistered instance ends, unless the instance is
	// registered again.
	Until registry.Time `json:"until,omitempty"`
}

// HostMaintenanceResponse is the response to PUT /v1/hosts/{host}/maintenance.
type HostMaintenanceResponse struct {
	Index     uint64 `json:"index"`
	Host      string `json:"host"`
	Instances int    `json:"instances"` // on the host or at its address

	// Unaccepted has the versions that the end of a maintenance has put back into discovery, although
	// their rollouts have not accepted them. It is sorted.
	Unaccepted []ServiceVersion `json:"unaccepted,omitempty"`

	*DrainResult // nil without [ParamDrain]
}

// ServiceVersion names a version of a service. It is empty if the client may not read the service.
type ServiceVersion struct {
	Service string `json:"service"`
	Version string `json:"version"`
}

// DeregisterResponse is the response to DELETE of an instance.
type DeregisterResponse struct {
	Index uint64 `json:"index"`

	*DrainResult // nil without [ParamDrain]
}

// DrainResult tells which watches have acknowledged a change.
type DrainResult struct {
	Confirmed int `json:"confirmed"` // number of watches that have acknowledged it

	// Unconfirmed has the names of the other watches, and "node:NAME" for each node that did not
	// respond. It is never nil.
	Unconfirmed []string `json:"unconfirmed"`
}

// BatchRequest is the body of POST /v1/batch. Either all operations are applied or none. It may
// contain up to [MaxOperations] operations, but only one for each instance.
type BatchRequest struct {
	Operations []BatchOperation `json:"operations"`
}

// BatchOperation is one operation of a batch. Exactly one field is set.
type BatchOperation struct {
	Register   *registry.Instance `json:"register,omitempty"`
	Deregister *BatchDeregister   `json:"deregister,omitempty"`
	Health     *BatchHealth       `json:"health,omitempty"`
}

// BatchDeregister deregisters an instance.
type BatchDeregister struct {
	Service string `json:"service"`
	ID      string `json:"id"`

	RegistrationID string `json:"registration_id,omitempty"` // see [registry.Instance.RegistrationID]
}

// BatchHealth is a [HealthReport] about an instance.
type BatchHealth struct {
	Service string `json:"service"`
	ID      string `json:"id"`
	HealthReport
}

// BatchResponse is the response to a batch. Results are in the order of the operations.
type BatchResponse struct {
	Index   uint64        `json:"index"`
	Results []BatchResult `json:"results"`
}

// BatchResult is the result of one operation.
type BatchResult struct {
	Service  string             `json:"service"`
	ID       string             `json:"id"`
	Created  bool               `json:"created"`            // the instance did not exist before
	Changed  bool               `json:"changed"`            // the operation changed the state
	Digest   string             `json:"digest,omitempty"`   // of a registration; see [HeaderDigest]
	Instance *registry.Instance `json:"instance,omitempty"` // as stored; nil after a deregistration
}

// HeartbeatRequest is the body of POST /v1/heartbeats, with up to [MaxHeartbeats] instances.
type HeartbeatRequest struct {
	Instances []Heartbeat     `json:"instances,omitempty"` // may be empty if there is a report
	Calls     []CallReport    `json:"calls,omitempty"`
	Listener  *ListenerReport `json:"listener,omitempty"`
}

// Heartbeat renews the lease of one instance.
type Heartbeat struct {
	Service string `json:"service"`
	ID      string `json:"id"`
	Digest  string `json:"digest,omitempty"` // of the registered document, from [HeaderDigest]

	RegistrationID string `json:"registration_id,omitempty"` // see [registry.Instance.RegistrationID]
}

// HeartbeatResponse is the response to a [HeartbeatRequest].
// The lists are in the order of the request.
type HeartbeatResponse struct {
	Renewed    int            `json:"renewed"`    // number of registered instances, including those in Mismatched
	Missing    []InstanceName `json:"missing"`    // not registered
	Mismatched []InstanceName `json:"mismatched"` // registered with another document than the digest's

	Superseded []InstanceName `json:"superseded,omitempty"` // registered by a newer process, and not renewed

	// NextReport is how long the client should wait until it reports calls again.
	// It is set only if the request had reports.
	NextReport registry.Duration `json:"next_report,omitempty"`
}

// A node needs less CPU time for heartbeats that arrive together. So the SDK renews a lease of at
// least MinAlignedTTL when the wall clock shows a multiple of HeartbeatStep. Nothing else depends on
// the clocks being right.
const (
	HeartbeatStep = 500 * time.Millisecond
	MinAlignedTTL = 10 * time.Second
)
