package registry

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// DefaultWeight is the weight given to an instance that is registered without one.
const DefaultWeight = 100

// Instance is one running copy of a service.
//
// The client sets the fields up to and including RegistrationID. The registry sets the remaining
// fields and ignores any values supplied for them. You can therefore read an instance from the
// registry and register it again unchanged.
//
// Instances returned by the registry are shared between all readers and must not be modified; use
// [Instance.Clone] to obtain a copy.
//
// To use a field's default value, leave the field unset in Go, or omit it from a JSON request. In
// JSON, a zero value does not select the default: for example, "weight": 0 is rejected.
type Instance struct {
	Service string `json:"service" bexpr:"service"` // case-insensitive; the registry returns it in lowercase
	ID      string `json:"id,omitempty" bexpr:"id"` // unique per service; defaults to "<address>:<port>"
	Address string `json:"address" bexpr:"address"` // an IP address or a host name
	Port    int    `json:"port" bexpr:"port"`
	Zone    string `json:"zone,omitempty" bexpr:"zone"`

	// Weight determines the instance's share of traffic relative to the other instances. It must be
	// between 1 and 65,535 and defaults to [DefaultWeight].
	Weight int `json:"weight,omitempty" bexpr:"weight"`

	Tags     []string          `json:"tags,omitempty" bexpr:"tags"` // treated as an unordered set
	Metadata map[string]string `json:"metadata,omitempty" bexpr:"metadata"`
	Lease    *Lease            `json:"lease,omitempty" bexpr:"lease"`
	Checks   []Check           `json:"checks,omitempty" bexpr:"checks"`

	// Identity is true if the instance accepts mTLS connections on its port, using its service's
	// certificate. The Go SDK sets this field when it registers a listener.
	Identity bool `json:"identity,omitempty" bexpr:"identity"`

	// DisplayName is the service name as originally registered. It is set only if that name
	// contained uppercase letters, and is intended for display only; see
	// [Instance.DisplayService].
	DisplayName string `json:"display_name,omitempty" bexpr:"-"`

	// RegistrationID identifies the process that registered the instance. It is an optional random
	// string, which the Go SDK generates automatically. Another process can take over the instance
	// by registering it with a different RegistrationID. Operations that use the old value then fail
	// with [ErrSuperseded].
	RegistrationID string `json:"registration_id,omitempty" bexpr:"registration_id"`

	// Status is the overall health of the instance. It is [Unhealthy] if the lease has expired or a
	// health check on the instance's host is failing. Otherwise, it is the worst of the reported
	// status and the results of the instance's own checks. [Unknown] ranks between [Healthy] and
	// Unhealthy.
	Status      Status      `json:"status" bexpr:"status"`
	Expired     bool        `json:"expired,omitempty" bexpr:"expired"`  // the lease expired and has not been renewed
	Reported    Report      `json:"reported,omitzero" bexpr:"reported"` // the latest instance-level health report
	Maintenance Maintenance `json:"maintenance" bexpr:"maintenance"`

	// FailingHostCheck is set if the instance is unhealthy because a health check on its host is
	// failing. It holds the name of that check, truncated to 64 bytes. Host checks can be registered
	// only through the Consul-compatible API.
	FailingHostCheck string `json:"failing_host_check,omitempty" bexpr:"failing_host_check"`

	// ConsulAPI is true if the instance was registered through the Consul-compatible API. Load
	// balancers need to know, because the default weight of that API is 1.
	ConsulAPI bool `json:"consul_api,omitempty" bexpr:"-"`

	// StatusSince is the time of the last change to Status. Entering or leaving maintenance also
	// counts as a change. For a new instance, StatusSince is the creation time.
	StatusSince Time `json:"status_since,omitempty" bexpr:"-"`

	// Each write to the registry has an increasing index:
	//
	//   - CreateIndex is the index of the instance's first registration.
	//   - ModifyIndex is the index of the last change that was visible to watchers.
	//   - Incarnation is the index of the most recent registration, except that an identical
	//     registration by the same process does not count while the lease is still valid.
	CreateIndex uint64 `json:"create_index" bexpr:"create_index"`
	ModifyIndex uint64 `json:"modify_index" bexpr:"modify_index"`
	Incarnation uint64 `json:"incarnation" bexpr:"incarnation"`

	// LeaseIndex is the log index at which the current lease started, or zero if the instance has
	// no lease. A new lease starts when the instance registers, or when a heartbeat arrives after
	// the previous lease has expired.
	//
	// It is for Muster's own use and may change in any release.
	LeaseIndex uint64 `json:"-" bexpr:"-"`

	// ReportedBy is the registration ID of the process that sent the latest health report. It is
	// empty if the report came from outside the instance, for example from an operator.
	//
	// It is for Muster's own use and may change in any release.
	ReportedBy string `json:"-" bexpr:"-"`

	// MaintenanceBy identifies the client that put the instance into maintenance.
	//
	// The server retains an instance's maintenance state after the instance is deregistered. If
	// these records outgrow their memory limit, the server uses MaintenanceBy to find the client
	// whose records take up the most space, and evicts from those.
	//
	// It is for Muster's own use and may change in any release.
	MaintenanceBy string `json:"-" bexpr:"-"`

	// Superseded lists this instance's previous registration IDs, newest first. At most four are
	// kept.
	//
	// It is for Muster's own use and may change in any release.
	Superseded []string `json:"-" bexpr:"-"`

	// Consul is nil unless the instance was registered through Consul's API.
	//
	// It is for Muster's own use and may change in any release.
	Consul *Consul `json:"-" bexpr:"-"`
}

// DisplayService returns the service name with the capitalization that the instance was
// registered with. To compare names, use the Service field instead.
func (i *Instance) DisplayService() string { return cmp.Or(i.DisplayName, i.Service) }

// Clone returns a deep copy of i.
func (i *Instance) Clone() *Instance {
	c := *i
	c.Tags = slices.Clone(i.Tags)
	c.Superseded = slices.Clone(i.Superseded)
	c.Metadata = maps.Clone(i.Metadata)
	if i.Lease != nil {
		c.Lease = new(*i.Lease)
	}
	if i.Consul != nil {
		c.Consul = new(*i.Consul)
	}
	c.Checks = slices.Clone(i.Checks)
	for n := range c.Checks {
		check := &c.Checks[n]
		check.Headers = maps.Clone(check.Headers)
		if check.Consul != nil {
			check.Consul = new(*check.Consul)
		}
	}
	return &c
}

// Normalize returns a deep copy of i in the canonical form used for comparison and storage. It
// applies defaults to unset fields, canonicalizes the service name and address, removes duplicate
// tags, replaces empty slices and maps with nil, and clears the fields that are set by the
// registry. Call [Instance.Validate] on the result.
func (i *Instance) Normalize() Instance {
	n := *i.Clone()
	n.clearRegistryFields()
	n.ConsulAPI = n.Consul != nil

	n.Service = FoldName(i.Service)
	if n.Service != i.Service {
		n.DisplayName = i.Service
	} else if FoldName(n.DisplayName) != n.Service {
		n.DisplayName = "" // The client has copied an instance of another service.
	}
	n.Address = canonicalAddress(n.Address)
	// Without an address, the ID stays empty: Validate must complain about the address and not
	// about the ID.
	if n.ID == "" && n.Address != "" {
		n.ID = n.Address + ":" + strconv.Itoa(n.Port)
	}
	n.Weight = cmp.Or(n.Weight, DefaultWeight)
	if n.Consul == nil {
		n.Tags = withoutDuplicates(n.Tags)
	}

	if len(n.Tags) == 0 {
		n.Tags = nil
	}
	if len(n.Metadata) == 0 {
		n.Metadata = nil
	}
	if len(n.Checks) == 0 {
		n.Checks = nil
	}
	for c := range n.Checks {
		n.Checks[c].normalize()
	}
	return n
}

// clearRegistryFields resets the fields that the registry sets.
// [Check.normalize] does the same for a check.
func (i *Instance) clearRegistryFields() {
	i.Status = ""
	i.Expired = false
	i.Reported = Report{}
	i.ReportedBy = ""
	i.Maintenance = Maintenance{}
	i.FailingHostCheck = ""
	i.StatusSince = 0
	i.CreateIndex = 0
	i.ModifyIndex = 0
	i.Incarnation = 0
	i.LeaseIndex = 0
	i.MaintenanceBy = ""
	i.Superseded = nil
	if i.Lease != nil {
		i.Lease.ExpiredAt = 0
	}
}

// canonicalAddress returns the spelling under which an address is stored. For example,
// "2001:DB8:0::7" becomes "2001:db8::7", and "Payments.internal." becomes "payments.internal".
func canonicalAddress(s string) string {
	s = strings.TrimSuffix(s, ".")
	if ip, err := netip.ParseAddr(s); err == nil {
		return ip.Unmap().String()
	}
	return strings.ToLower(s)
}

// withoutDuplicates keeps the first of equal tags. It changes the list in place.
func withoutDuplicates(tags []string) []string {
	seen := make(map[string]bool, len(tags))
	return slices.DeleteFunc(tags, func(tag string) bool {
		again := seen[tag]
		seen[tag] = true
		return again
	})
}

// sameSet reports whether two lists without duplicates have the same elements in any order.
func sameSet[T any](a, b []T, equal func(T, T) bool) bool {
	return len(a) == len(b) && !slices.ContainsFunc(a, func(x T) bool {
		return !slices.ContainsFunc(b, func(y T) bool { return equal(x, y) })
	})
}

// SameRegistration reports whether i and other are equal in all client-supplied fields. Both must
// be normalized or come from a registry. The registration ID, the display name, and the order of
// tags and checks are ignored.
//
// Instances registered through Consul's API are compared more strictly:
//
//   - Their tags must be in the same order.
//   - Their static checks must have the same results. A static check is never run; the client
//     supplies its result when registering.
func (i *Instance) SameRegistration(other *Instance) bool {
	return i.Service == other.Service &&
		i.ID == other.ID &&
		i.Address == other.Address &&
		i.Port == other.Port &&
		i.Identity == other.Identity &&
		i.Zone == other.Zone &&
		i.Weight == other.Weight &&
		sameSet(i.Tags, other.Tags, func(a, b string) bool { return a == b }) &&
		maps.Equal(i.Metadata, other.Metadata) &&
		i.Lease.sameDefinition(other.Lease) &&
		sameSet(i.Checks, other.Checks, Check.SameDefinition) &&
		i.sameConsulRegistration(other)
}

// Lease ties the health of an instance to periodic heartbeats from its client. If no heartbeat
// arrives within the TTL, the lease expires and the instance becomes unhealthy.
//
// The TTL is enforced only by a Muster server. A [Registry] stores the lease but never expires it.
type Lease struct {
	TTL Duration `json:"ttl" bexpr:"ttl"`

	// DeregisterAfter is how long the lease may remain expired before the instance is deregistered
	// automatically. Zero disables automatic deregistration.
	DeregisterAfter Duration `json:"deregister_after,omitempty" bexpr:"deregister_after"`

	// ExpiredAt is the time at which the registry marked the lease as expired. It is zero unless
	// [Instance.Expired] is true. Only the registry sets this field.
	ExpiredAt Time `json:"expired_at,omitempty" bexpr:"-"`
}

// sameDefinition reports whether two leases are equal in the fields that a client sets.
// Both may be nil.
func (l *Lease) sameDefinition(other *Lease) bool {
	if l == nil || other == nil {
		return l == other
	}
	return l.TTL == other.TTL && l.DeregisterAfter == other.DeregisterAfter
}

func (l *Lease) validate() error {
	if l == nil {
		return nil
	}
	if err := validateRange("lease.ttl", l.TTL, Duration(minLeaseTTL), Duration(maxLeaseTTL)); err != nil {
		return err
	}
	return validateDeregisterAfter("lease.deregister_after", l.DeregisterAfter)
}

func validateDeregisterAfter(field string, d Duration) error {
	if d == 0 {
		return nil
	}
	return validateRange(field, d, Duration(minDeregisterAfter), Duration(maxDeregisterAfter))
}
