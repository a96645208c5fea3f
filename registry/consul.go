package registry

import (
	"cmp"
	"slices"
	"strings"
	"time"
	"unicode"
)

// HostService is a reserved name of a service.
// A Muster server stores the hosts of Consul's API under it, and no list shows it.
const HostService = "_hosts"

// The limits for what clients of Consul's API may send, where they differ from those of other clients.
const (
	maxConsulIDBytes   = 256
	maxConsulTags      = 512
	maxConsulTagBytes  = 4_096
	maxConsulTextBytes = 16 << 10 // of notes and details

	// maxConsulBytes limits the long strings of an instance together. Calls add checks one by one, so the size of a
	// request does not limit it, and it must fit into a record of a snapshot.
	maxConsulBytes = 128 << 10

	maxConsulTTL = 100 * 365 * 24 * time.Hour
)

// Consul is what a Muster server keeps about an instance that was registered through Consul's API.
// Other applications do not need it.
//
// Such an instance follows Consul's rules where they differ: its port may be 0, its tags are a list, a registration can
// set the first result of a check, a check keeps its result as long as it keeps its name, and a deregistration ends the
// maintenance.
type Consul struct {
	Host          string // an IP address, or a name in lower case; Consul calls a host a node
	ID            string // unique on the host
	Agent         bool   // registered with the agent's endpoints, not only with those of the catalog
	Address       string // as it was sent; if it is empty, the instance has the address of its host
	WarningWeight int    // the weight while a check has a warning
	Details       string // JSON with the fields that the server only returns
}

// ConsulCheck is like [Consul], for a check. [Check.Name] is Consul's ID of the check.
type ConsulCheck struct {
	Name, Notes string
	Address     string // that of the host, if the check goes there and the instance has another one
	Details     string // JSON with the fields that the server only returns

	ServerName       string // the name in the TLS handshake and the authority of gRPC; it does not change where the check connects
	DisableRedirects bool   // a redirect fails the check
}

// sameConsulDocument completes [Instance.SameDocument]. The result of a check without a timer is a part of the
// document, because Consul's catalog sets it with each registration.
func (i *Instance) sameConsulDocument(other *Instance) bool {
	if i.Consul == nil || other.Consul == nil {
		return i.Consul == other.Consul
	}
	return *i.Consul == *other.Consul && slices.Equal(i.Tags, other.Tags) && !slices.ContainsFunc(i.Checks, func(c Check) bool {
		n := other.checkIndex(c.Name)
		return n < 0 || (c.isStatic() && (c.Status != other.Checks[n].Status || c.Output != other.Checks[n].Output))
	})
}

// validateConsul checks what only instances of Consul's API have or may have.
func (i *Instance) validateConsul() error {
	c := i.Consul
	switch {
	case c == nil && i.Service == HostService:
		return invalid("service", "%q is reserved for the hosts of Consul's API", HostService)
	case c == nil && slices.ContainsFunc(i.Checks, func(c Check) bool { return c.Consul != nil }):
		return invalid("checks", "belong to Consul's API, but the instance does not")
	case c == nil:
		return nil
	case strings.ContainsFunc(c.Host, func(r rune) bool { return r > unicode.MaxASCII }):
		return invalid("node", "must consist of ASCII characters, not %+.100q", c.Host)
	case i.longTextBytes() > maxConsulBytes:
		return invalid("checks", "and tags have %d bytes of text together; at most %d are allowed", i.longTextBytes(), maxConsulBytes)
	}
	return cmp.Or(
		validateText("id", c.ID, 1, maxConsulIDBytes),
		validateText("node", c.Host, 1, maxConsulIDBytes),
		validateText("address", c.Address, 0, maxConsulIDBytes),
		validateRange("weights.warning", c.WarningWeight, 0, maxWeight),
		validateLength("details", c.Details, maxConsulTextBytes),
	)
}

func (i *Instance) longTextBytes() (bytes int) {
	for _, tag := range i.Tags {
		bytes += len(tag)
	}
	for _, c := range i.Checks {
		if c.Consul != nil {
			bytes += len(c.Consul.Notes) + len(c.Consul.Details)
		}
		for name, value := range c.Headers {
			bytes += len(name) + len(value)
		}
	}
	return bytes
}

// validate checks the part of a check for Consul's API, and the first result.
func (c *ConsulCheck) validate(prefix string, of *Check) error {
	if c == nil {
		return nil
	}
	if c.Address != "" {
		if err := validateAddress(prefix+"address", c.Address); err != nil {
			return err
		}
	}
	if len(c.ServerName) > 255 || strings.ContainsFunc(c.ServerName, notHostRune) {
		return invalid(prefix+"tls_server_name", "must be a host name or an IP address, not %.300q", c.ServerName)
	}
	return cmp.Or(
		Report{of.Status, of.Output}.Validate(of.Name),
		validateLength(prefix+"name", c.Name, MaxConsulCheckIDBytes),
		validateLength(prefix+"notes", c.Notes, maxConsulTextBytes),
		validateLength(prefix+"details", c.Details, maxConsulTextBytes),
	)
}
