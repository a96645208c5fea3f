package registry

import (
	"slices"
	"strings"
	"time"
	"unicode"
)

// HostService is a service name that clients can't use. A Muster server stores the hosts of
// Consul's API as instances of this service, and leaves it out of all lists.
const HostService = "_hosts"

// The limits for what clients of Consul's API may send, where they differ from the limits of the
// native API.
const (
	maxConsulIDBytes   = 256
	maxConsulTextBytes = 16 << 10 // of notes and details

	// maxConsulBytes limits the total size of the long strings of an instance, which must fit into
	// one record of a snapshot. The limit for a request is not enough, because Consul's API can add
	// checks one request at a time.
	maxConsulBytes = 128 << 10

	maxServerNameBytes = 255 // the limit of a name in DNS

	maxConsulTTL = 100 * 365 * 24 * time.Hour
)

// Consul is what a Muster server keeps about an instance that was registered through Consul's API.
// Other applications do not need it.
//
// Such an instance follows Consul's rules where they differ: its port may be 0, its tags are a
// list, a registration can set the first result of a check, a check keeps its result as long as it
// keeps its name, and a deregistration ends the maintenance.
type Consul struct {
	Host          string // an IP address, or a name in lower case; Consul calls a host a node
	ID            string // unique on the host
	Agent         bool   // registered with the agent's endpoints, not only with the catalog's
	Address       string // as it was sent; if it is empty, the instance has the address of its host
	WarningWeight int    // the weight while a check has a warning
	Details       string // JSON with the fields that the server only returns
}

// ConsulCheck is what a Muster server keeps about a check that was registered through Consul's API.
// The ID that Consul's clients use for the check is in [Check.Name].
type ConsulCheck struct {
	Name, Notes string

	// Address is the address of the host, if the check connects to the host and the instance has
	// another address.
	Address string

	// Details is JSON with the fields that the server does not use, but only returns.
	Details string

	// ServerName is the name in the TLS handshake, and the authority of gRPC. It does not change
	// where the check connects.
	ServerName string

	DisableRedirects bool // a redirect fails the check
}

// sameConsulDocument is the part of [Instance.SameDocument] for instances of Consul's API. The
// order of their tags matters. So does the result of a static check, because Consul's catalog sets
// that result with each registration.
func (i *Instance) sameConsulDocument(other *Instance) bool {
	if i.Consul == nil || other.Consul == nil {
		return i.Consul == other.Consul
	}
	if *i.Consul != *other.Consul || !slices.Equal(i.Tags, other.Tags) {
		return false
	}
	for n := range i.Checks {
		ours := &i.Checks[n]
		theirs := other.Check(ours.Name)
		if theirs == nil {
			return false
		}
		sameResult := ours.Status == theirs.Status && ours.Output == theirs.Output
		if ours.isStatic() && !sameResult {
			return false
		}
	}
	return true
}

// validateConsul checks the fields of an instance of Consul's API. For any other instance, it
// refuses what is reserved for that API.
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
		return invalid("checks", "and tags have %d bytes of text together; at most %d are allowed",
			i.longTextBytes(), maxConsulBytes)
	}

	if err := validateText("id", c.ID, 1, maxConsulIDBytes); err != nil {
		return err
	}
	if err := validateText("node", c.Host, 1, maxConsulIDBytes); err != nil {
		return err
	}
	if err := validateText("address", c.Address, 0, maxConsulIDBytes); err != nil {
		return err
	}
	if err := validateRange("weights.warning", c.WarningWeight, 0, maxWeight); err != nil {
		return err
	}
	return validateLength("details", c.Details, maxConsulTextBytes)
}

// longTextBytes returns the size that [maxConsulBytes] limits.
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

// validate checks the fields that only a check of Consul's API has, and the first result that its
// registration sets.
func (c *ConsulCheck) validate(prefix string, check *Check) error {
	if c == nil {
		return nil
	}
	if c.Address != "" {
		if err := validateAddress(prefix+"address", c.Address); err != nil {
			return err
		}
	}
	if len(c.ServerName) > maxServerNameBytes || strings.ContainsFunc(c.ServerName, notHostRune) {
		return invalid(prefix+"tls_server_name", "must be a host name or an IP address, not %.300q", c.ServerName)
	}

	firstResult := Report{Status: check.Status, Output: check.Output}
	if err := firstResult.Validate(check.Name); err != nil {
		return err
	}
	if err := validateLength(prefix+"name", c.Name, MaxConsulCheckIDBytes); err != nil {
		return err
	}
	if err := validateLength(prefix+"notes", c.Notes, maxConsulTextBytes); err != nil {
		return err
	}
	return validateLength(prefix+"details", c.Details, maxConsulTextBytes)
}
