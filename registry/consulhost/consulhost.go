// Package consulhost models the nodes in Consul's catalog. Muster calls them hosts, to distinguish
// them from its own nodes. Hosts exist only in the Consul-compatible API; see design decision 26.
//
// A host with its own address, metadata or checks is stored as an instance of the reserved service
// [registry.HostService].
//
// Because Consul's service IDs are unique only within a host, the ID of each instance includes the
// name of its host.
package consulhost

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/musterhq/muster/registry"
)

// RecordConsulID is the [registry.Consul.ID] of the record of every host.
const RecordConsulID = "host"

// These IDs of checks have a special meaning for clients of Consul. A client takes them as the
// health of a whole host or of a named instance. [ValidateID] keeps an instance from using them to
// affect other instances.
const (
	AgentCheck              = "serfHealth"
	MaintenanceCheck        = "_node_maintenance"     // shown for a host in maintenance, but never stored
	ServiceMaintenanceCheck = "_service_maintenance:" // followed by the ID of the instance
)

// Of returns the host of an instance. The host of an instance of the native API is its address.
func Of(i *registry.Instance) string {
	if i.Consul != nil {
		return i.Consul.Host
	}
	return i.Address
}

// IsNamed reports whether a host is a name and not an IP address.
// Such a host needs a record, which has its address.
func IsNamed(host string) bool {
	_, err := netip.ParseAddr(host)
	return err != nil
}

// Apply changes an instance so that it follows the record of its host, which may be nil. An
// instance of Consul's API fails while a check of its host does not pass. If it was registered
// without an address, it gets the host's address.
func Apply(i, record *registry.Instance) {
	i.FailingHostCheck = ""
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
		i.FailingHostCheck = strings.ToValidUTF8(name[:min(len(name), maxNameBytes)], "")
	}
}
