package consulhost

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"regexp"
	"strings"

	"github.com/musterhq/muster/registry"
)

// hashSuffix matches the hash that [InstanceID] appends. An ID that was not hashed must not end
// like this. Otherwise it could equal the hashed ID for another host, and both hosts would have the
// same record.
var hashSuffix = regexp.MustCompile(`-[0-9a-f]{16}$`)

// InstanceID returns Muster's ID for the instance that has Consul's ID id on a host, such as
// "web:10.0.0.7". If this form would be ambiguous or not a valid name, the ID ends with a hash.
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

// replaceSpecial returns '_' for a character that an ID with a hash does not keep, and otherwise
// the character itself.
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

// IDOf returns the [InstanceID] for a normalized instance of Consul's API. Consul's default ID is
// the name of the service. Such names match in any case, so all spellings of this ID give the same
// instance.
func IDOf(i *registry.Instance) string {
	if registry.FoldName(i.Consul.ID) == i.Service {
		return InstanceID(i.Service, i.Consul.Host)
	}
	return InstanceID(i.Consul.ID, i.Consul.Host)
}

// RecordID returns the instance ID of the record of a host.
func RecordID(host string) string { return InstanceID(RecordConsulID, host) }

// ValidateID checks the IDs in an instance of Consul's API. It returns a [registry.InvalidError] if
// the instance ID is not [IDOf] the instance, or if the name of the service or the ID of a check is
// reserved.
func ValidateID(i *registry.Instance) error {
	if i.Consul == nil {
		return nil
	}

	isRecord := i.Service == registry.HostService
	if isRecord && i.Consul.ID != RecordConsulID {
		reason := fmt.Sprintf("%q is reserved for hosts registered through the Consul API", i.Service)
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
	return &registry.InvalidError{Field: "checks", Reason: fmt.Sprintf("check ID %.100q is reserved", id)}
}
