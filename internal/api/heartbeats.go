package api

import (
	"net/http"
	"time"
)

// HeartbeatRequest is the body of POST /v1/heartbeats, with up to [MaxHeartbeats] instances.
type HeartbeatRequest struct {
	Instances []Heartbeat  `json:"instances,omitempty"` // may be empty if Calls is not
	Calls     []CallReport `json:"calls,omitempty"`
}

// Heartbeat renews the lease of one instance.
type Heartbeat struct {
	Service string `json:"service"`
	ID      string `json:"id"`
	Digest  string `json:"digest,omitempty"` // of the registered document, from [HeaderDigest]

	RegistrationID string `json:"registration_id,omitempty"` // see [registry.Instance.RegistrationID]
}

// HeartbeatResponse answers a [HeartbeatRequest]. The lists are in the order of the request.
type HeartbeatResponse struct {
	Renewed int            `json:"renewed"` // number of registered instances, including those in Differs
	Missing []InstanceName `json:"missing"` // not registered
	Differs []InstanceName `json:"differs"` // registered with another document than the digest's

	Conflict []InstanceName `json:"conflict,omitempty"` // registered by a newer process, and not renewed
}

// SendHeartbeats renews the leases of up to [MaxHeartbeats] instances. The timeout for each node should be a fraction
// of the shortest lease, so that there is time for another node.
func SendHeartbeats(timeout time.Duration, instances ...Heartbeat) Call[HeartbeatResponse] {
	r := command(http.MethodPost, PathHeartbeats, HeartbeatRequest{Instances: instances})
	r.idempotent = true
	r.timeout = timeout
	return validated(r, func(h HeartbeatResponse) bool { return h.Renewed+len(h.Missing)+len(h.Conflict) == len(instances) })
}
