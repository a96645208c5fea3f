package registry

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// DefaultWeight is the weight of an instance that is registered without one.
const DefaultWeight = 100

// Instance is one running copy of a service.
//
// The client sets the fields up to RegistrationID. The registry sets the others and ignores them in a registration, so that a
// client can register what it has read. Readers share the instances that the registry returns: do not change them,
// change a copy that [Instance.Clone] returns.
//
// In Go, the zero value of a field means that it is not set, so it gets its default. In a JSON request, an explicit zero
// is refused.
type Instance struct {
	Service  string            `json:"service" bexpr:"service"`
	ID       string            `json:"id,omitempty" bexpr:"id"` // unique within the service; default "<address>:<port>"
	Address  string            `json:"address" bexpr:"address"` // an IP address or a host name
	Port     int               `json:"port" bexpr:"port"`
	Zone     string            `json:"zone,omitempty" bexpr:"zone"`
	Weight   int               `json:"weight,omitempty" bexpr:"weight"` // share of the traffic, 1 to 65,535; default [DefaultWeight]
	Tags     []string          `json:"tags,omitempty" bexpr:"tags"`     // a set: another order is no change
	Metadata map[string]string `json:"metadata,omitempty" bexpr:"metadata"`
	Lease    *Lease            `json:"lease,omitempty" bexpr:"lease"`
	Checks   []Check           `json:"checks,omitempty" bexpr:"checks"`

	// RegistrationID is a random text that identifies the process which has registered the instance. It is optional. A
	// registration with a new one supersedes the previous process, whose operations then fail with [ErrSuperseded]. The Go SDK
	// sets it by itself.
	RegistrationID string `json:"registration_id,omitempty" bexpr:"registration_id"`

	// Status is the worst status of Reported, the lease and the checks: unhealthy, then unknown, then healthy.
	Status      Status      `json:"status" bexpr:"status"`
	Expired     bool        `json:"expired,omitempty" bexpr:"expired"`  // the lease has expired and was not revived
	Reported    Report      `json:"reported,omitzero" bexpr:"reported"` // the last report about the instance itself
	Maintenance Maintenance `json:"maintenance" bexpr:"maintenance"`

	// StatusSince is when Status last changed, a maintenance began or ended, or the instance was created.
	StatusSince Time `json:"status_since,omitempty" bexpr:"-"`

	CreateIndex uint64 `json:"create_index" bexpr:"create_index"` // of the first registration
	ModifyIndex uint64 `json:"modify_index" bexpr:"modify_index"` // of the last change that watchers see
	Incarnation uint64 `json:"incarnation" bexpr:"incarnation"`   // of the last registration that changed the document

	// LeaseIndex identifies the current lease: the index of the last registration or revival. It is 0 without a lease.
	LeaseIndex uint64 `json:"-" bexpr:"-"`

	// Superseded has the registration IDs of the last processes before the current one, the newest first.
	Superseded []string `json:"-" bexpr:"-"`
}

// Discoverable reports whether a plain discovery returns the instance: it is healthy and not in maintenance.
func (i *Instance) Discoverable() bool { return i.Status == Healthy && !i.Maintenance.Enabled }

// Supersedes reports whether another process than the one with a registration ID has registered the instance. It returns
// false if one of them has no ID.
func (i *Instance) Supersedes(registrationID string) bool {
	return registrationID != "" && i.RegistrationID != "" && registrationID != i.RegistrationID
}

// problem explains why an instance is not discoverable.
func (i *Instance) problem() string {
	withOutput := func(problem, output string) string {
		if output == "" {
			return problem
		}
		return problem + ": " + output
	}
	switch {
	case i.Maintenance.Enabled:
		return withOutput("in maintenance", i.Maintenance.Reason)
	case i.Expired:
		return "its lease has expired"
	case i.Reported.Status == Unhealthy:
		return withOutput("reported unhealthy", i.Reported.Output)
	}
	for _, c := range i.Checks {
		if c.Status == Unhealthy {
			return withOutput(fmt.Sprintf("check %q fails", c.Name), c.Output)
		}
	}
	return string(cmp.Or(i.Status, Unknown))
}

// Preserved reports whether self-preservation keeps the instance in discovery; see [Check.Preserved].
func (i *Instance) Preserved() bool {
	return i.Discoverable() && slices.ContainsFunc(i.Checks, func(c Check) bool { return c.Preserved })
}

// Clone returns a deep copy.
func (i *Instance) Clone() *Instance {
	c := *i
	c.Tags = slices.Clone(i.Tags)
	c.Superseded = slices.Clone(i.Superseded)
	c.Metadata = maps.Clone(i.Metadata)
	if i.Lease != nil {
		lease := *i.Lease
		c.Lease = &lease
	}
	c.Checks = slices.Clone(i.Checks)
	for n := range c.Checks {
		c.Checks[n].Headers = maps.Clone(c.Checks[n].Headers)
	}
	return &c
}

// Normalize returns a deep copy in the form in which instances are compared and stored: with defaults for missing
// fields, the address in its canonical form, each tag once, nil for empty lists and maps, and without the fields that
// the registry sets. Call [Instance.Validate] on the result.
func (i *Instance) Normalize() Instance {
	n := *i.Clone()
	n.Status, n.Expired, n.Reported, n.Maintenance = "", false, Report{}, Maintenance{}
	n.CreateIndex, n.ModifyIndex, n.Incarnation, n.LeaseIndex = 0, 0, 0, 0
	n.StatusSince, n.Superseded = 0, nil
	if n.Lease != nil {
		n.Lease.ExpiredAt = 0
	}

	n.Address = canonicalAddress(n.Address)
	if n.ID == "" && n.Address != "" { // Without an address, Validate must complain about the address and not about the ID.
		n.ID = n.Address + ":" + strconv.Itoa(n.Port)
	}
	n.Weight = cmp.Or(n.Weight, DefaultWeight)
	n.Tags = withoutDuplicates(n.Tags)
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

// canonicalAddress returns the one spelling of an address under which it is stored: 2001:db8::7 for 2001:DB8:0::7, and
// payments.internal for Payments.internal with a dot at the end.
func canonicalAddress(s string) string {
	s = strings.TrimSuffix(s, ".")
	if ip, err := netip.ParseAddr(s); err == nil {
		return ip.Unmap().String()
	}
	return strings.ToLower(s)
}

// withoutDuplicates keeps the first of equal tags. It changes the list.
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

func sameTags(a, b []string) bool {
	return sameSet(a, b, func(x, y string) bool { return x == y })
}

// sameDocument reports whether the client's fields of two instances are equal, except for the registration ID.
func (i *Instance) sameDocument(other *Instance) bool {
	return i.Service == other.Service &&
		i.ID == other.ID &&
		i.Address == other.Address &&
		i.Port == other.Port &&
		i.Zone == other.Zone &&
		i.Weight == other.Weight &&
		sameTags(i.Tags, other.Tags) &&
		maps.Equal(i.Metadata, other.Metadata) &&
		(i.Lease == nil) == (other.Lease == nil) &&
		(i.Lease == nil || i.Lease.TTL == other.Lease.TTL && i.Lease.DeregisterAfter == other.Lease.DeregisterAfter) &&
		sameSet(i.Checks, other.Checks, Check.SameDefinition)
}

// Status is the health of an instance or of a check. It is empty if nothing was reported.
type Status string

// The statuses.
const (
	Healthy   Status = "healthy"
	Unhealthy Status = "unhealthy"
	Unknown   Status = "unknown"
	Warning   Status = "warning" // only of checks; the instance counts as healthy
)

// updateStatus sets Status to the worst of what is known about the instance. A check without a result is unknown.
func (i *Instance) updateStatus() {
	i.Status = cmp.Or(i.Reported.Status, Healthy)
	if i.Expired {
		i.Status = Unhealthy
	}
	for n := range i.Checks {
		switch i.Checks[n].Status {
		case Unhealthy:
			i.Status = Unhealthy
		case Unknown, "":
			if i.Status != Unhealthy {
				i.Status = Unknown
			}
		}
	}
}

// updateTimes sets the times of a new version of an instance. The old version is nil if the instance was created.
func (i *Instance) updateTimes(old *Instance, now Time) {
	i.StatusSince = now
	if old != nil && old.Status == i.Status && old.Maintenance.Enabled == i.Maintenance.Enabled {
		i.StatusSince = old.StatusSince
	}
	if i.Lease != nil && i.Expired != (i.Lease.ExpiredAt != 0) {
		lease := *i.Lease // The versions share it.
		lease.ExpiredAt = 0
		if i.Expired {
			lease.ExpiredAt = now
		}
		i.Lease = &lease
	}
	// Operations leave checks with a new status without a time.
	if slices.ContainsFunc(i.Checks, func(c Check) bool { return c.ChangedAt == 0 }) {
		i.Checks = slices.Clone(i.Checks)
		for n := range i.Checks {
			i.Checks[n].ChangedAt = cmp.Or(i.Checks[n].ChangedAt, now)
		}
	}
}

// Report is a statement about the health of an instance or of one of its checks.
type Report struct {
	Status Status `json:"status,omitempty" bexpr:"status"`
	Output string `json:"output,omitempty" bexpr:"output"`
}

// Normalize shortens the output to [MaxOutputBytes] and makes it valid UTF-8, so that no output makes a report invalid.
func (r Report) Normalize() Report {
	r.Output = truncate(strings.ToValidUTF8(r.Output, string(utf8.RuneError)), MaxOutputBytes)
	return r
}

// truncate shortens a text without cutting a character into pieces.
func truncate(text string, maxBytes int) string {
	if len(text) <= maxBytes {
		return text
	}
	end := maxBytes
	for !utf8.RuneStart(text[end]) {
		end--
	}
	return strings.Clone(text[:end]) // A slice would keep the whole text in memory.
}

// Duration is a [time.Duration] that is a string such as "15s" or "1m30s" in JSON.
type Duration time.Duration

// String formats d like [time.Duration], but without trailing zeros: "10m" instead of "10m0s".
func (d Duration) String() string {
	s := time.Duration(d).String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}

// MarshalJSON returns the string in quotes.
func (d Duration) MarshalJSON() ([]byte, error) { return json.Marshal(d.String()) }

// UnmarshalJSON accepts strings that [time.ParseDuration] accepts. It rejects numbers, because they have no unit.
func (d *Duration) UnmarshalJSON(b []byte) error {
	if string(b) == "null" {
		return nil // like the standard types
	}
	var s string
	if err := json.Unmarshal(b, &s); err != nil {
		return fmt.Errorf(`a duration must be a string with a unit such as "15s", not %s`, b)
	}
	parsed, err := time.ParseDuration(s)
	if err != nil {
		return fmt.Errorf(`a duration must look like "15s" or "1m30s", not %q`, s)
	}
	*d = Duration(parsed)
	return nil
}

// Time is a point in time in milliseconds since 1970, which needs a third of the memory of a [time.Time]. Zero means that
// it is not set. In JSON it is a string in the format of RFC 3339. In a cluster, all times are by the clock of the leader.
type Time int64

// TimeOf converts a [time.Time]. The zero time becomes 0.
func TimeOf(t time.Time) Time {
	if t.IsZero() {
		return 0
	}
	return Time(t.UnixMilli())
}

// Time returns the time in UTC, or the zero time if t is 0.
func (t Time) Time() time.Time {
	if t == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(t)).UTC()
}

// String returns the time in the format of RFC 3339.
func (t Time) String() string { return t.Time().Format(time.RFC3339Nano) }

// MarshalText returns the same as String.
func (t Time) MarshalText() ([]byte, error) {
	return t.Time().AppendFormat(make([]byte, 0, 32), time.RFC3339Nano), nil
}

// UnmarshalJSON accepts a string in the format of RFC 3339, and null.
func (t *Time) UnmarshalJSON(b []byte) error {
	parsed := t.Time()
	if err := parsed.UnmarshalJSON(b); err != nil {
		return fmt.Errorf(`a time must look like "2026-09-21T02:50:00Z", not %s`, b)
	}
	*t = TimeOf(parsed)
	return nil
}
