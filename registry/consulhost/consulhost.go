// Package consulhost has the rules for the hosts of Consul's API, which Consul calls nodes; see decision 26.
//
// A host that has an address, metadata or checks of its own has a record: an instance of [registry.HostService]. The ID
// of each instance on a host contains the host, because Consul's IDs are only unique on one host.
package consulhost

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/musterhq/muster/registry"
)

// RecordConsulID is the [registry.Consul.ID] of the record of every host.
const RecordConsulID = "host"

// The IDs of the checks that clients of Consul know.
// They say something about other instances, so no instance may register them.
const (
	AgentCheck              = "serfHealth"
	MaintenanceCheck        = "_node_maintenance"     // shown for a host in maintenance, but never stored
	ServiceMaintenanceCheck = "_service_maintenance:" // followed by the ID of the instance
)

// hashSuffix matches the end of an ID with a hash. No other ID may end so, or two hosts could have the same record.
var hashSuffix = regexp.MustCompile(`-[0-9a-f]{16}$`)

// InstanceID returns the ID of the instance that has one of Consul's IDs on a host, such as "web:10.0.0.7". If that is
// ambiguous or not a valid name, the ID ends with a hash.
func InstanceID(id, host string) string {
	name := id + ":" + host
	if registry.ValidName(name) && !strings.Contains(host, ":") && !hashSuffix.MatchString(host) {
		return name
	}
	name = strings.Map(func(r rune) rune {
		if (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z') || (r >= '0' && r <= '9') || r == ':' || r == '-' {
			return r
		}
		return '_'
	}, name)
	sum := sha256.Sum256([]byte(id + "\x00" + host))
	suffix := "-" + hex.EncodeToString(sum[:8])
	return name[:min(len(name), registry.MaxNameBytes-len(suffix))] + suffix
}

// IDOf returns the [InstanceID] for a normalized instance of Consul's API. Consul's default ID is the name of the
// service, so all spellings of it give the same instance.
func IDOf(i *registry.Instance) string {
	if registry.FoldName(i.Consul.ID) == i.Service {
		return InstanceID(i.Service, i.Consul.Host)
	}
	return InstanceID(i.Consul.ID, i.Consul.Host)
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

// Apply changes an instance so that it follows the record of its host, which may be nil. An instance of Consul's API
// gets the address of its host, and fails while a check of the host does not pass.
func Apply(i, record *registry.Instance) {
	i.HostFailure = ""
	if record == nil || i.Consul == nil {
		return
	}
	if i.Consul.Address == "" {
		i.Address = record.Address
	}

	fails := func(c registry.Check) bool { return c.Status == registry.Unhealthy || c.Status == registry.Unknown }
	if n := slices.IndexFunc(record.Checks, fails); n >= 0 {
		const maxNameBytes = 64
		name := record.Checks[n].Name
		name = strings.ToValidUTF8(name[:min(len(name), maxNameBytes)], "")
		i.HostFailure = "the check " + name + " of the host does not pass"
	}
}

// ValidateID returns a [registry.InvalidError] if the service or an ID in an instance of Consul's API does not fit its
// host.
func ValidateID(i *registry.Instance) error {
	switch c := i.Consul; {
	case c != nil && i.Service == registry.HostService && c.ID != RecordConsulID:
		return &registry.InvalidError{Field: "service", Reason: fmt.Sprintf("%q is reserved for the hosts of Consul's API", i.Service)}
	case c != nil && i.ID != IDOf(i):
		return &registry.InvalidError{Field: "id", Reason: fmt.Sprintf("must be %q, not %q", IDOf(i), i.ID)}
	case c != nil && i.Check(MaintenanceCheck) != nil:
		return errReservedCheck(MaintenanceCheck)
	case c != nil && i.Service != registry.HostService:
		for _, check := range i.Checks {
			id, isMaintenance := strings.CutPrefix(check.Name, ServiceMaintenanceCheck)
			ofOtherInstance := isMaintenance && id != c.ID
			if check.Name == AgentCheck || ofOtherInstance {
				return errReservedCheck(check.Name)
			}
		}
	}
	return nil
}

func errReservedCheck(id string) error {
	return &registry.InvalidError{Field: "checks", Reason: fmt.Sprintf("must not have the reserved ID %.100q", id)}
}
