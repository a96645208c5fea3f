// Package consulhost has the rules for the hosts of Consul's API, which Consul calls nodes; see decision 26.
//
// A host that has an address, metadata or checks of its own has a record: an instance of [registry.HostService]. The ID of each
// instance on a host contains the host, because Consul's IDs are only unique on one host.
package consulhost

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/musterhq/muster/registry"
)

// RecordConsulID is the [registry.Consul.ID] of the record of every host.
const RecordConsulID = "host"

// InstanceID returns the ID of the instance that has one of Consul's IDs on a host, such as "web:10.0.0.7". If that is
// ambiguous or not a valid name, the ID ends with a hash.
func InstanceID(id, host string) string {
	name := id + ":" + host
	if registry.ValidName(name) && !strings.Contains(host, ":") {
		return name
	}
	name = strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || r == ':' || r == '-' {
			return r
		}
		return '_'
	}, name)
	sum := sha256.Sum256([]byte(id + "\x00" + host))
	suffix := "-" + hex.EncodeToString(sum[:8])
	return name[:min(len(name), registry.MaxNameBytes-len(suffix))] + suffix
}

// RecordID returns the instance ID of the record of a host.
func RecordID(host string) string { return InstanceID(RecordConsulID, host) }

// Of returns the host of an instance. Without [registry.Instance.Consul], that is its address.
func Of(i *registry.Instance) string {
	if i.Consul != nil {
		return i.Consul.Host
	}
	return i.Address
}

// IsNamed reports whether a host is a name and not an IP address. Such a host needs a record, which has its address.
func IsNamed(host string) bool {
	_, err := netip.ParseAddr(host)
	return err != nil
}

// ApplyRecord returns the version of an instance after the record of its host has changed. The record is nil if there is none. The
// version is always new, because Consul's API shows the host as a part of the instance.
func ApplyRecord(at registry.Revision, old, record *registry.Instance) *registry.Instance {
	next := *old
	next.HostFailure = ""
	if record != nil {
		if old.Consul.Address == "" {
			next.Address = record.Address
		}
		fails := func(c registry.Check) bool { return c.Status == registry.Unhealthy || c.Status == registry.Unknown }
		if n := slices.IndexFunc(record.Checks, fails); n >= 0 {
			name := record.Checks[n].Name
			next.HostFailure = "the check " + strings.ToValidUTF8(name[:min(len(name), 64)], "") + " of the host does not pass"
		}
	}
	at.MarkModified(old, &next)
	return &next
}

// ValidateID returns a [registry.InvalidError] if the service or the ID of an instance of Consul's API does not fit its host.
func ValidateID(i *registry.Instance) error {
	switch c := i.Consul; {
	case c != nil && i.Service == registry.HostService && c.ID != RecordConsulID:
		return &registry.InvalidError{Field: "service", Reason: fmt.Sprintf("%q is reserved for the hosts of Consul's API", i.Service)}
	case c != nil && i.ID != InstanceID(c.ID, c.Host):
		return &registry.InvalidError{Field: "id", Reason: fmt.Sprintf("must be %q, not %q", InstanceID(c.ID, c.Host), i.ID)}
	}
	return nil
}
