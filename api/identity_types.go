package api

import (
	"time"

	"github.com/musterhq/muster/registry"
)

// CertificateRequest is the body of POST /v1/certificates. The response is an
// [auth.IssuedCertificate].
type CertificateRequest struct {
	Service string `json:"service"`
	CSR     string `json:"csr"` // in the PEM format
}

// A listener remembers up to MaxCallers callers, each for CallerRetention after its last
// connection.
const (
	MaxCallers      = 256
	CallerRetention = 24 * time.Hour
)

// ListenerReport says who has connected to an instance. It replaces the previous report.
// It has ages instead of times, because clocks differ.
type ListenerReport struct {
	Service        string `json:"service"`
	ID             string `json:"id"`
	RegistrationID string `json:"registration_id,omitempty"`

	Period  registry.Duration `json:"period,omitempty"` // Callers is complete for this period, which ends now.
	Callers []SeenCaller      `json:"callers,omitempty"`
}

// IsFrom reports whether the report comes from the process that has registered an instance with an
// identity. If the instance has no registration ID, any process counts, because a restore removes
// these IDs.
func (r *ListenerReport) IsFrom(i *registry.Instance) bool {
	if !i.Identity {
		return false
	}
	return i.RegistrationID == "" || i.RegistrationID == r.RegistrationID
}

// SeenCaller is a caller that has connected, or was refused. It has either a name or an address.
type SeenCaller struct {
	Name    string            `json:"name,omitempty"`    // its identity
	Address string            `json:"address,omitempty"` // the IP address of a caller without TLS
	Age     registry.Duration `json:"age,omitempty"`     // since it last had a connection
	Refused bool              `json:"refused,omitempty"` // its last connection was refused
}

// Verdict is what the access rules of a service mean for a caller.
type Verdict string

// The verdicts.
const (
	Allowed        Verdict = "allowed"
	WouldBeRefused Verdict = "would_be_refused"
	Refused        Verdict = "refused"
)

// VerdictFor returns the verdict for an identity, which is "" for a caller without one.
func VerdictFor(rules *registry.Access, identity string) Verdict {
	switch {
	case rules.Allows(identity):
		return Allowed
	case rules.Enforced():
		return Refused
	default:
		return WouldBeRefused
	}
}

// ServiceAccess is the response to GET /v1/services/{service}/access.
type ServiceAccess struct {
	Service string `json:"service"`
	registry.Access

	Callers []CallerAccess    `json:"callers"` // sorted by name and address
	Period  registry.Duration `json:"period"`  // the shortest time for which an instance knows all its callers

	// The IDs of the healthy instances whose callers are unknown.
	WithoutIdentity []string `json:"without_identity"`
	NotReported     []string `json:"not_reported"`

	// Expired has the IDs of the instances with an identity whose leases have expired.
	// If they still run, they may follow older rules.
	Expired []string `json:"expired,omitempty"`

	// Exposed has the IDs of the instances with [ExposedKey], which anybody can call without TLS.
	Exposed []string `json:"exposed,omitempty"`

	MissingNodes []string `json:"missing_nodes"` // names of the nodes that did not respond
}

// ExposedKey is the metadata in which 'muster run --allow-plain' lists the addresses at which its
// application accepts connections that bypass the access rules.
const ExposedKey = "muster.exposed"

// CallerAccess is a caller of any instance of a service.
type CallerAccess struct {
	SeenCaller
	Access Verdict `json:"access"`
}
