// Package consulhost represents the machines that Consul's catalog calls nodes. Muster's
// Consul-compatible API needs them, but calls them hosts, because Muster reserves the word "node"
// for its own servers.
//
// If a host has an address, metadata or checks of its own, Muster stores them as an instance of a
// reserved service, [registry.HostService].
//
// Consul allows the same service ID on different hosts. To keep instance IDs unique, Muster
// combines the service ID with the host name; see [InstanceID].
//
// See docs/decisions/0026-hosts-instead-of-agents.md for the rationale.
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
