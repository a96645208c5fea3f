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

// These IDs of checks have a special meaning for clients of Consul. A client takes them as the health of a whole host
// or of a named instance. [ValidateID] keeps an instance from using them to affect other instances.
const (
	AgentCheck              = "serfHealth"
	MaintenanceCheck        = "_node_maintenance"     // shown for a host in maintenance, but never stored
	ServiceMaintenanceCheck = "_service_maintenance:" // followed by the ID of the instance
)

// hashSuffix matches the hash that [InstanceID] appends. An ID that was not hashed must not end like this. Otherwise it
// could equal the hashed ID for another host, and both hosts would have the same record.
var hashSuffix = regexp.MustCompile(`-[0-9a-f]{16}$`)

// InstanceID returns Muster's ID for the instance that has Consul's ID id on a host, such as "web:10.0.0.7". If this
// form would be ambiguous or not a valid name, the ID ends with a hash.
func InstanceID(id, host string) string {
	name := id + ":" + host
	if registry.ValidName(name) && !isAmbiguous(host) {
		return name
	}

	name = strings.Map(replaceSpecial, name)
	sum := sha256.Sum256([]byte(id + "\x00" + host))
	suffix := "-" + hex.EncodeToString(sum[:8])
	return name[:min(len(name), registry.MaxNameBytes-len(suffix))] + suffix
}

// isAmbiguous reports whether "id:host" could also be the instance ID for another host.
func isAmbiguous(host string) bool {
	return strings.Contains(host, ":") || hashSuffix.MatchString(host)
}

// replaceSpecial returns '_' for a character that an ID with a hash does not keep, and otherwise the character itself.
func replaceSpecial(r rune) rune {
	switch {
	case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9':
		return r
	case r == ':', r == '-':
		return r
	default:
		return '_'
	}
}

// IDOf returns the [InstanceID] for a normalized instance of Consul's API. Consul's default ID is the name of the
// service. Such names match in any case, so all spellings of this ID give the same instance.
func IDOf(i *registry.Instance) string {
	if registry.FoldName(i.Consul.ID) == i.Service {
		return InstanceID(i.Service, i.Consul.Host)
	}
	return InstanceID(i.Consul.ID, i.Consul.Host)
}

// RecordID returns the instance ID of the record of a host.
func RecordID(host string) string { return InstanceID(RecordConsulID, host) }

// Of returns the host of an instance. The host of an instance of the native API is its address.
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
// fails while a check of its host does not pass. If it was registered without an address, it gets the host's address.
func Apply(i, record *registry.Instance) {
	i.HostFailure = ""
	if record == nil || i.Consul == nil {
		return
	}
	if i.Consul.Address == "" {
		i.Address = record.Address
	}

	fails := func(c registry.Check) bool {
		return c.Status == registry.Unhealthy || c.Status == registry.Unknown
	}
	if n := slices.IndexFunc(record.Checks, fails); n >= 0 {
		const maxNameBytes = 64
		name := record.Checks[n].Name
		name = strings.ToValidUTF8(name[:min(len(name), maxNameBytes)], "")
		i.HostFailure = "the check " + name + " of the host does not pass"
	}
}

// ValidateID checks the IDs in an instance of Consul's API. It returns a [registry.InvalidError] if the instance ID is
// not [IDOf] the instance, or if the name of the service or the ID of a check is reserved.
func ValidateID(i *registry.Instance) error {
	if i.Consul == nil {
		return nil
	}

	isRecord := i.Service == registry.HostService
	if isRecord && i.Consul.ID != RecordConsulID {
		reason := fmt.Sprintf("%q is reserved for the hosts of Consul's API", i.Service)
		return &registry.InvalidError{Field: "service", Reason: reason}
	}
	if want := IDOf(i); i.ID != want {
		return &registry.InvalidError{Field: "id", Reason: fmt.Sprintf("must be %q, not %q", want, i.ID)}
	}
	if i.Check(MaintenanceCheck) != nil {
		return errReservedCheck(MaintenanceCheck)
	}
	if isRecord {
		return nil
	}

	for _, check := range i.Checks {
		id, isMaintenance := strings.CutPrefix(check.Name, ServiceMaintenanceCheck)
		ofOtherInstance := isMaintenance && id != i.Consul.ID
		if check.Name == AgentCheck || ofOtherInstance {
			return errReservedCheck(check.Name)
		}
	}
	return nil
}

func errReservedCheck(id string) error {
	return &registry.InvalidError{Field: "checks", Reason: fmt.Sprintf("must not have the reserved ID %.100q", id)}
}
