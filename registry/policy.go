package registry

import (
	"cmp"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"
	"strings"
	"time"
)

// Policy says how callers call a service: which versions get the calls, how long a call may take,
// and what is retried. All fields are optional. A policy may exist before its service, and outlasts
// it. All readers share the policy that a registry returns, so do not change it. Change a copy from
// [Policy.Clone] instead.
type Policy struct {
	Service string `json:"service,omitempty"` // in lower case

	// Split gives versions fixed shares of the calls. It can't be set together with AutoRollout.
	Split Split `json:"split,omitempty"`

	// AutoRollout enables automatic rollouts, and is the duration of each one: 10 s to 24 h. When a
	// policy is set, nil keeps the current value, and a pointer to 0 disables them.
	AutoRollout *Duration `json:"auto_rollout,omitempty"`

	Sticky Sticky `json:"sticky,omitzero"`

	// PinHeader is the request header with which a call can ask for a version.
	PinHeader string `json:"pin_header,omitempty"`

	// Timeout limits a call with all its tries, and TryTimeout limits one try. Both end when the
	// response headers arrive.
	Timeout    Duration `json:"timeout,omitempty"`
	TryTimeout Duration `json:"try_timeout,omitempty"`

	// Retries is how many tries may follow the first one.
	// If it is nil, each caller uses its own default.
	Retries *int `json:"retries,omitempty"`

	// Routes override the timeouts and the retries for some paths; see [Policy.RouteFor].
	Routes []Route `json:"routes,omitempty"`

	// Access says who may call. Only an operator can change it.
	// When a policy is set, nil keeps the current rules, and a pointer to the zero value removes
	// them.
	Access *Access `json:"access,omitempty"`

	// The registry sets these fields, and ignores the values that a client sends.
	ModifyIndex uint64   `json:"modify_index,omitempty"`
	SplitSince  Time     `json:"split_since,omitempty"` // when the split was last changed; 0 without one
	Rollouts    Rollouts `json:"rollouts,omitempty"`    // empty without AutoRollout
}

// RolloutDuration returns the value of AutoRollout, or 0 if automatic rollouts are disabled.
// p can be nil.
func (p *Policy) RolloutDuration() time.Duration {
	if p == nil || p.AutoRollout == nil {
		return 0
	}
	return time.Duration(*p.AutoRollout)
}

// KnownRollouts returns the field Rollouts, or nil if p is nil.
func (p *Policy) KnownRollouts() Rollouts {
	if p == nil {
		return nil
	}
	return p.Rollouts
}

// EffectiveSplit returns the shares that a caller with these healthy instances follows: the field
// Split, or else [Rollouts.Split]. p can be nil. Do not change the result.
func (p *Policy) EffectiveSplit(healthy iter.Seq[*Instance]) Split {
	if p != nil && len(p.Split) > 0 {
		return p.Split
	}
	return p.KnownRollouts().Split(healthy)
}

// Sticky names the header or the cookie that identifies a user.
// Calls with the same value go to the same version.
type Sticky struct {
	Header string `json:"header,omitempty"`
	Cookie string `json:"cookie,omitempty"`
}

// Route has the settings for the calls whose path begins with a prefix.
// A setting that it lacks comes from the [Policy].
type Route struct {
	Prefix string `json:"prefix"`

	// Idempotent allows callers to repeat a call whatever its method is.
	// That includes POST and gRPC.
	Idempotent bool `json:"idempotent,omitempty"`

	// Timeout is that of the policy if it is nil. A pointer to 0 turns the timeout off.
	Timeout *Duration `json:"timeout,omitempty"`

	TryTimeout Duration `json:"try_timeout,omitempty"`
	Retries    *int     `json:"retries,omitempty"`
}

// RouteFor returns the settings for a path. It takes the route with the longest matching prefix, if
// there is one, and fills the missing settings from the policy. Timeout is never nil in the result,
// and 0 means no limit.
//
// A route that asks for more time than the policy gives does not inherit TryTimeout, which would
// end its calls early.
func (p *Policy) RouteFor(path string) Route {
	var best Route
	for _, r := range p.Routes {
		if len(r.Prefix) > len(best.Prefix) && strings.HasPrefix(path, r.Prefix) {
			best = r
		}
	}
	if !best.extendsTimeout(p.Timeout) {
		best.TryTimeout = cmp.Or(best.TryTimeout, p.TryTimeout)
	}
	best.Timeout = cmp.Or(best.Timeout, &p.Timeout)
	best.Retries = cmp.Or(best.Retries, p.Retries)
	return best
}

// extendsTimeout reports whether the route turns the timeout off, or sets a longer one than the
// policy. If the policy sets none, every timeout counts as longer.
func (r Route) extendsTimeout(ofPolicy Duration) bool {
	if r.Timeout == nil {
		return false
	}
	return *r.Timeout == 0 || *r.Timeout > ofPolicy
}

// Version returns the metadata "version", by which a [Split] divides the instances.
// It is empty if there is none.
func (i *Instance) Version() string { return i.Metadata["version"] }

// Split gives versions their shares of the calls, in percent and in steps of 0.01.
// The instances of all other versions share the rest.
type Split map[string]float64

// Rest returns the share in percent that is left for the versions that are not listed.
func (s Split) Rest() float64 {
	hundredths := 10_000.0 // Whole numbers add up without rounding errors.
	for _, share := range s {
		hundredths -= math.Round(share * 100)
	}
	return hundredths / 100
}

// Lists reports whether a version has a share of its own, which may be 0.
func (s Split) Lists(version string) bool {
	_, listed := s[version]
	return listed
}

// Share returns the share of a version in percent.
// For a version that is not listed, it returns [Split.Rest].
func (s Split) Share(version string) float64 {
	if share, listed := s[version]; listed {
		return share
	}
	return s.Rest()
}

// String returns a text such as "2.3=0% 2.4=5%".
func (s Split) String() string {
	var parts []string
	for _, version := range slices.Sorted(maps.Keys(s)) {
		parts = append(parts, fmt.Sprintf("%s=%g%%", cmp.Or(version, `""`), s[version]))
	}
	return strings.Join(parts, " ")
}

// Clone returns a copy that shares no memory with p.
func (p *Policy) Clone() *Policy {
	c := *p
	c.Split = maps.Clone(p.Split)
	c.Routes = slices.Clone(p.Routes)
	c.Rollouts = slices.Clone(p.Rollouts)
	if c.AutoRollout != nil {
		c.AutoRollout = new(*c.AutoRollout)
	}
	if c.Retries != nil {
		c.Retries = new(*c.Retries)
	}
	if c.Access != nil {
		c.Access = new(*c.Access)
		c.Access.Allow = append([]string{}, c.Access.Allow...) // It is never nil, so that JSON has [] instead of null.
	}
	for n, r := range c.Routes {
		if r.Timeout != nil {
			c.Routes[n].Timeout = new(*r.Timeout)
		}
		if r.Retries != nil {
			c.Routes[n].Retries = new(*r.Retries)
		}
	}
	return &c
}

// Normalize returns a copy with the service in lower case, and without the fields that the registry
// sets.
func (p *Policy) Normalize() Policy {
	c := p.Clone()
	c.Service = FoldName(p.Service)
	c.ModifyIndex = 0
	c.SplitSince = 0
	c.Rollouts = nil
	if c.Access != nil {
		c.Access.normalize()
	}
	return *c
}

// document returns what a client has set, as JSON.
func (p *Policy) document() string {
	encoded, _ := json.Marshal(p.Normalize()) // It fails only for a share that is invalid.
	return string(encoded)
}

// SetPolicy returns the policy that replaces old, which can be nil. It returns old if nothing
// changes. The new policy must be normalized.
func (r Revision) SetPolicy(old *Policy, next Policy) *Policy {
	next.Access = cmp.Or(next.Access, old.AccessRules())
	if next.Access.IsEmpty() {
		next.Access = nil
	}
	if old != nil {
		next.AutoRollout = cmp.Or(next.AutoRollout, old.AutoRollout)
	}
	if next.RolloutDuration() == 0 {
		next.AutoRollout = nil
	} else {
		next.Rollouts = old.KnownRollouts()
	}
	if old != nil && old.document() == next.document() {
		return old
	}
	r.stamp(old, &next)
	return &next
}

// stamp sets ModifyIndex and SplitSince of a policy that replaces old, which can be nil.
func (r Revision) stamp(old, next *Policy) {
	next.ModifyIndex = r.Index
	switch {
	case len(next.Split) == 0:
		next.SplitSince = 0
	case old != nil && maps.Equal(old.Split, next.Split):
		next.SplitSince = old.SplitSince
	default:
		next.SplitSince = r.Time
	}
}
