package registry

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"
)

// These constants limit the size of a policy.
const (
	MaxPolicyBytes   = 8 << 10 // maximum size of the JSON encoding, excluding access rules
	maxSplitVersions = 8
	MaxRoutes        = 32

	maxVersionBytes  = 128
	maxRetries       = 10
	minPolicyTimeout = time.Millisecond
	maxPolicyTimeout = 24 * time.Hour
)

// Validate returns an [InvalidError] for the first invalid field of a normalized policy.
func (p *Policy) Validate() error {
	if p.Service == HostService || p.Service != FoldName(p.Service) {
		return invalid("service", "must be lowercase and must not be the reserved name %q", HostService)
	}

	if err := validateName("service", p.Service); err != nil {
		return err
	}
	if len(p.Split) > maxSplitVersions {
		return invalid("split", "must list at most %d versions, not %d", maxSplitVersions, len(p.Split))
	}
	if err := p.Split.validate(); err != nil {
		return err
	}
	if err := p.validateAutoRollout(); err != nil {
		return err
	}
	if err := p.Sticky.validate(); err != nil {
		return err
	}
	if err := validateHTTPName("pin_header", p.PinHeader); err != nil {
		return err
	}
	defaults := Route{Timeout: &p.Timeout, TryTimeout: p.TryTimeout, Retries: p.Retries}
	if err := defaults.validateSettings(""); err != nil {
		return err
	}
	if err := p.validateRoutes(); err != nil {
		return err
	}
	if err := p.Access.validate(); err != nil {
		return err
	}

	// The access rules and the rest of the policy can come from different changes, so each part has
	// its own limit.
	withoutAccess := *p
	withoutAccess.Access = nil
	if size := len(withoutAccess.document()); size > MaxPolicyBytes {
		return tooLong("policy", size, MaxPolicyBytes)
	}
	return nil
}

func (s Split) validate() error {
	for _, version := range slices.Sorted(maps.Keys(s)) {
		field := fmt.Sprintf("split[%.128q]", version)
		if err := validateText(field, version, 0, maxVersionBytes); err != nil {
			return err
		}
		if share := s[version]; !validShare(share) {
			return invalid(field, "must be a percentage between 0 and 100 in increments of 0.01, not %g", share)
		}
	}
	if rest := s.UnlistedShare(); rest < 0 {
		return invalid("split", "shares must add up to at most 100 percent, not %.5g", 100-rest)
	}
	return nil
}

// validShare reports whether a share is 0 to 100 percent in steps of 0.01.
// It is false for NaN and for -0.
func validShare(share float64) bool {
	inRange := !math.Signbit(share) && share <= fullShare
	rounded := math.Round(share*100) / 100
	return inRange && rounded == share
}

func (s Sticky) validate() error {
	if s.Header != "" && s.Cookie != "" {
		return invalid("sticky", "header and cookie are mutually exclusive")
	}
	if err := validateHTTPName("sticky.header", s.Header); err != nil {
		return err
	}
	return validateHTTPName("sticky.cookie", s.Cookie)
}

// validateHTTPName accepts the name of a header or a cookie, and an empty string.
func validateHTTPName(field, name string) error {
	if strings.ContainsFunc(name, notTokenRune) {
		return invalid(field, "%.128q is not a valid HTTP header or cookie name", name)
	}
	if strings.EqualFold(name, "Host") && field != "sticky.cookie" {
		return invalid(field, "must not be the Host header, because that header selects the service")
	}
	return validateLength(field, name, maxHeaderNameBytes)
}

func (p *Policy) validateRoutes() error {
	if err := validateCount("routes", len(p.Routes), MaxRoutes); err != nil {
		return err
	}
	for n, r := range p.Routes {
		parent := fmt.Sprintf("routes[%d].", n)
		if err := validateText(parent+"prefix", r.Prefix, 1, maxCheckPathBytes); err != nil {
			return err
		}
		if err := r.validateSettings(parent); err != nil {
			return err
		}
		if !strings.HasPrefix(r.Prefix, "/") || strings.ContainsAny(r.Prefix, "*?%") {
			return invalid(parent+"prefix",
				`invalid path prefix %q: must start with a slash, as in "/prices/", and must not contain *, ? or %%`,
				r.Prefix)
		}
		if slices.ContainsFunc(p.Routes[:n], func(other Route) bool { return other.Prefix == r.Prefix }) {
			return invalid(parent+"prefix", "%q is already used by an earlier route", r.Prefix)
		}
	}
	return nil
}

func (r Route) validateSettings(parent string) error {
	var timeout Duration
	if r.Timeout != nil {
		timeout = *r.Timeout
	}
	if err := validatePolicyTimeout(parent+"timeout", timeout); err != nil {
		return err
	}
	if err := validatePolicyTimeout(parent+"try_timeout", r.TryTimeout); err != nil {
		return err
	}
	switch {
	case timeout != 0 && r.TryTimeout > timeout:
		return invalid(parent+"try_timeout", "%s exceeds the overall timeout of %s", r.TryTimeout, timeout)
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
