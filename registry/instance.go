package registry

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// DefaultWeight is the weight of an instance that is registered without one.
const DefaultWeight = 100

// Instance is one running copy of a service.
//
// The client sets the fields up to RegistrationID. The registry sets the others and ignores them in
// a registration, so that a client can register what it has read. All readers share the instances
// that the registry returns, so do not change them. Change a copy from [Instance.Clone] instead.
//
// In Go, the zero value of a field means that it is not set, so it gets its default.
// In a JSON request, an explicit zero is refused.
type Instance struct {
	Service string `json:"service" bexpr:"service"` // in any case; the registry returns it in lower case
	ID      string `json:"id,omitempty" bexpr:"id"` // unique within the service; default "<address>:<port>"
	Address string `json:"address" bexpr:"address"` // an IP address or a host name
	Port    int    `json:"port" bexpr:"port"`
	Zone    string `json:"zone,omitempty" bexpr:"zone"`

	// Weight sets the instance's share of the calls, relative to the other instances. It is 1 to
	// 65,535, and the default is [DefaultWeight].
	Weight int `json:"weight,omitempty" bexpr:"weight"`

	Tags     []string          `json:"tags,omitempty" bexpr:"tags"` // a set: the order does not matter
	Metadata map[string]string `json:"metadata,omitempty" bexpr:"metadata"`
	Lease    *Lease            `json:"lease,omitempty" bexpr:"lease"`
	Checks   []Check           `json:"checks,omitempty" bexpr:"checks"`

	// Identity means that the instance accepts mutual TLS at its port, with a certificate of its
	// service. The Go SDK sets it for a listener.
	Identity bool `json:"identity,omitempty" bexpr:"identity"`

	// DisplayName is Service as it was registered, if that had capital letters.
	// It is only for display; see [Instance.Spelling].
	DisplayName string `json:"display_name,omitempty" bexpr:"-"`

	// RegistrationID is a random string that identifies the process which has registered the
	// instance. It is optional. A registration with a new one supersedes the previous process,
	// whose operations then fail with [ErrSuperseded]. The Go SDK sets it by itself.
	RegistrationID string `json:"registration_id,omitempty" bexpr:"registration_id"`

	// Status is the worst status among Reported, the lease, the checks and the host. Unhealthy is
	// worse than unknown, and unknown is worse than healthy.
	Status      Status      `json:"status" bexpr:"status"`
	Expired     bool        `json:"expired,omitempty" bexpr:"expired"`  // the lease has expired and was not revived
	Reported    Report      `json:"reported,omitzero" bexpr:"reported"` // the last report about the instance itself
	Maintenance Maintenance `json:"maintenance" bexpr:"maintenance"`

	// FailingHostCheck is the name of the host's check that makes the instance unhealthy, shortened
	// to 64 bytes. Only hosts of Consul's API have checks.
	FailingHostCheck string `json:"failing_host_check,omitempty" bexpr:"failing_host_check"`

	// StatusSince is when Status last changed, a maintenance began or ended, or the instance was
	// created.
	StatusSince Time `json:"status_since,omitempty" bexpr:"-"`

	// CreateIndex is the index of the first registration, and ModifyIndex the index of the last
	// change that watchers see. Incarnation is the index of the last registration that changed the
	// instance.
	CreateIndex uint64 `json:"create_index" bexpr:"create_index"`
	ModifyIndex uint64 `json:"modify_index" bexpr:"modify_index"`
	Incarnation uint64 `json:"incarnation" bexpr:"incarnation"`

	// LeaseIndex identifies the current lease: the index of the last registration or revival.
	// It is 0 without a lease.
	LeaseIndex uint64 `json:"-" bexpr:"-"`

	// ReportedBy is the registration ID that came with Reported. It is empty if the report did not
	// come from the instance's own process, but for example from an operator.
	ReportedBy string `json:"-" bexpr:"-"`

	// MaintenanceBy is the client that began the maintenance. If a server retains too many
	// maintenances of deregistered instances, it ends one of the client that has the most.
	MaintenanceBy string `json:"-" bexpr:"-"`

	// Superseded has the registration IDs of the last processes before the current one, the newest
	// first.
	Superseded []string `json:"-" bexpr:"-"`

	Consul *Consul `json:"-" bexpr:"-"` // nil unless the instance was registered through Consul's API
}

// Spelling returns the name of the service as this instance has registered it.
// Use Service to compare names.
func (i *Instance) Spelling() string { return cmp.Or(i.DisplayName, i.Service) }

// Clone returns a deep copy.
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

// Normalize returns a deep copy in the form in which instances are compared and stored: with
// defaults for missing fields, the service and the address in their canonical forms, each tag once,
// nil for empty lists and maps, and without the fields that the registry sets. Call
// [Instance.Validate] on the result.
func (i *Instance) Normalize() Instance {
	n := *i.Clone()
	n.clearRegistryFields()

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

// SameDocument reports whether two normalized or stored instances have the same values in the
// fields that a client sets. It ignores the registration ID, the display name, and the order of
// tags and checks. For instances of Consul's API, the order of tags counts, and so do the results
// of checks that only a registration sets.
func (i *Instance) SameDocument(other *Instance) bool {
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
		i.sameConsulDocument(other)
}

// Lease requires a client to send heartbeats for its instance. If none arrives for the TTL, the
// lease expires and the instance becomes unhealthy.
//
// Only a Muster server measures the TTL. A [Registry] stores the lease, but never lets it expire.
type Lease struct {
	TTL Duration `json:"ttl" bexpr:"ttl"`

	// DeregisterAfter deregisters the instance when the lease has been expired for this long.
	// 0 means never.
	DeregisterAfter Duration `json:"deregister_after,omitempty" bexpr:"deregister_after"`

	// ExpiredAt is when the registry recorded the expiry. It is 0 unless [Instance.Expired] is
	// true. The registry sets it.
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
