package registry

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"
)

// Limits of a policy.
const (
	MaxPolicyBytes   = 8 << 10 // as JSON, without the access rules
	maxSplitVersions = 8
	MaxRoutes        = 32

	maxVersionBytes  = 128
	maxRetries       = 10
	minPolicyTimeout = time.Millisecond
	maxPolicyTimeout = 24 * time.Hour
)

// Policy says how callers call a service: which versions get the calls, how long a call may take, and what is retried.
// All fields are optional. A policy may exist before its service, and outlasts it. One that a registry returns is
// shared: change only a [Policy.Clone].
type Policy struct {
	Service string `json:"service,omitempty"` // in lower case

	Split     Split  `json:"split,omitempty"`
	Sticky    Sticky `json:"sticky,omitzero"`
	PinHeader string `json:"pin_header,omitempty"` // the request header whose value names the version for a call

	Timeout    Duration `json:"timeout,omitempty"`     // of a call with all its tries, until the response headers arrive
	TryTimeout Duration `json:"try_timeout,omitempty"` // of one try, until the response headers arrive
	Retries    *int     `json:"retries,omitempty"`     // the tries after the first one; nil means the caller's default
	Routes     []Route  `json:"routes,omitempty"`

	// Access says who may call. Only an operator can change it.
	// In a change, nil keeps the rules, and a pointer to the zero value removes them.
	Access *Access `json:"access,omitempty"`

	// The registry sets these, and ignores them in a change.
	ModifyIndex uint64 `json:"modify_index,omitempty"`
	SplitSince  Time   `json:"split_since,omitempty"` // when the split was last changed; 0 without one
}

// Sticky names the header or the cookie that identifies a user. Calls with the same value go to the same version.
type Sticky struct {
	Header string `json:"header,omitempty"`
	Cookie string `json:"cookie,omitempty"`
}

// Route has the settings for the calls whose path begins with a prefix. Missing settings are those of the [Policy].
type Route struct {
	Prefix     string   `json:"prefix"`
	Idempotent bool     `json:"idempotent,omitempty"` // Calls may be repeated with any method. That includes POST and gRPC.
	Timeout    Duration `json:"timeout,omitempty"`
	TryTimeout Duration `json:"try_timeout,omitempty"`
	Retries    *int     `json:"retries,omitempty"`
}

// RouteFor returns the settings for a path: those of the route with the longest matching prefix, completed by those of
// the policy.
func (p *Policy) RouteFor(path string) Route {
	var best Route
	for _, r := range p.Routes {
		if len(r.Prefix) > len(best.Prefix) && strings.HasPrefix(path, r.Prefix) {
			best = r
		}
	}
	best.Timeout = cmp.Or(best.Timeout, p.Timeout)
	best.TryTimeout = cmp.Or(best.TryTimeout, p.TryTimeout)
	best.Retries = cmp.Or(best.Retries, p.Retries)
	return best
}

// Version returns the metadata "version", by which a [Split] divides the instances. It is empty if there is none.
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

// Share returns the share of a version in percent if it is listed, or else [Split.Rest].
func (s Split) Share(version string) float64 {
	if share, listed := s[version]; listed {
		return share
	}
	return s.Rest()
}

// String returns a text such as "2.3=0% 2.4=5%". The history stores it, so the format must not change.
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
	c.Split, c.Routes = maps.Clone(p.Split), slices.Clone(p.Routes)
	if c.Retries != nil {
		c.Retries = new(*c.Retries)
	}
	if c.Access != nil {
		c.Access = &Access{Allow: append([]string{}, c.Access.Allow...), Enforce: c.Access.Enforce}
	}
	for n, r := range c.Routes {
		if r.Retries != nil {
			c.Routes[n].Retries = new(*r.Retries)
		}
	}
	return &c
}

// Normalize returns a copy with the service in lower case, and without the fields that the registry sets.
func (p *Policy) Normalize() Policy {
	c := p.Clone()
	c.Service, c.ModifyIndex, c.SplitSince = FoldName(p.Service), 0, 0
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

// SetPolicy returns the policy that replaces old, which can be nil. It returns old if nothing changes.
// The new policy must be normalized.
func (r Revision) SetPolicy(old *Policy, next Policy) *Policy {
	next.Access = cmp.Or(next.Access, old.AccessRules())
	if next.Access.IsEmpty() {
		next.Access = nil
	}
	if old != nil && old.document() == next.document() {
		return old
	}
	next.ModifyIndex = r.Index
	switch {
	case old != nil && maps.Equal(old.Split, next.Split):
		next.SplitSince = old.SplitSince
	case len(next.Split) > 0:
		next.SplitSince = r.Time
	}
	return &next
}

// Validate returns an [InvalidError] for the first invalid field of a normalized policy.
func (p *Policy) Validate() error {
	if p.Service == HostService || p.Service != FoldName(p.Service) {
		return invalid("service", "must be in lower case, and not %q", HostService)
	}
	err := cmp.Or(
		validateName("service", p.Service),
		p.Split.validate(),
		p.Sticky.validate(),
		validateHTTPName("pin_header", p.PinHeader),
		Route{Timeout: p.Timeout, TryTimeout: p.TryTimeout, Retries: p.Retries}.validateSettings(""),
		p.validateRoutes(),
		p.Access.validate(),
	)
	withoutAccess := *p // The two parts can come from different changes, so each has its own limit.
	withoutAccess.Access = nil
	if size := len(withoutAccess.document()); err == nil && size > MaxPolicyBytes {
		return tooLong("policy", size, MaxPolicyBytes)
	}
	return err
}

func (s Split) validate() error {
	if len(s) > maxSplitVersions {
		return invalid("split", "must have at most %d versions, not %d", maxSplitVersions, len(s))
	}
	for _, version := range slices.Sorted(maps.Keys(s)) {
		field, share := fmt.Sprintf("split[%.128q]", version), s[version]
		if err := validateText(field, version, 0, maxVersionBytes); err != nil {
			return err
		}
		if math.Signbit(share) || share > 100 || math.Round(share*100)/100 != share {
			return invalid(field, "must be 0 to 100 percent in steps of 0.01, not %g", share)
		}
	}
	if rest := s.Rest(); rest < 0 {
		return invalid("split", "the shares must add up to at most 100 percent, not %.5g", 100-rest)
	}
	return nil
}

func (s Sticky) validate() error {
	if s.Header != "" && s.Cookie != "" {
		return invalid("sticky", "must have either header or cookie, not both")
	}
	return cmp.Or(validateHTTPName("sticky.header", s.Header), validateHTTPName("sticky.cookie", s.Cookie))
}

// validateHTTPName accepts the name of a header or a cookie, and an empty string.
func validateHTTPName(field, name string) error {
	if strings.ContainsFunc(name, notTokenRune) {
		return invalid(field, "%.128q is not a valid name in HTTP", name)
	}
	if strings.EqualFold(name, "Host") && field != "sticky.cookie" {
		return invalid(field, "must not be Host, which names the service")
	}
	return validateLength(field, name, maxHeaderNameBytes)
}

func (p *Policy) validateRoutes() error {
	if err := validateCount("routes", len(p.Routes), MaxRoutes); err != nil {
		return err
	}
	for n, r := range p.Routes {
		parent := fmt.Sprintf("routes[%d].", n)
		if err := cmp.Or(validateText(parent+"prefix", r.Prefix, 1, maxCheckPathBytes), r.validateSettings(parent)); err != nil {
			return err
		}
		if !strings.HasPrefix(r.Prefix, "/") || strings.ContainsAny(r.Prefix, "*?%") {
			return invalid(parent+"prefix", `must be the start of a path such as "/prices/", without *, ? and %%, not %q`, r.Prefix)
		}
		if slices.ContainsFunc(p.Routes[:n], func(other Route) bool { return other.Prefix == r.Prefix }) {
			return invalid(parent+"prefix", "%q is the prefix of an earlier route too", r.Prefix)
		}
	}
	return nil
}

func (r Route) validateSettings(parent string) error {
	err := cmp.Or(validatePolicyTimeout(parent+"timeout", r.Timeout), validatePolicyTimeout(parent+"try_timeout", r.TryTimeout))
	switch {
	case err != nil:
		return err
	case r.Timeout != 0 && r.TryTimeout > r.Timeout:
		return invalid(parent+"try_timeout", "must be at most the timeout of %s, not %s", r.Timeout, r.TryTimeout)
	case r.Retries != nil:
		return validateRange(parent+"retries", *r.Retries, 0, maxRetries)
	}
	return nil
}

func validatePolicyTimeout(field string, d Duration) error {
	if d == 0 {
		return nil
	}
	return validateRange(field, d, Duration(minPolicyTimeout), Duration(maxPolicyTimeout))
}
