package registry

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// Limits of [Access.Allow].
const (
	maxAllowed      = 256
	maxAllowedBytes = 4 << 10 // of all names together
)

// Access holds the rules that determine who is allowed to call a service. The service's mTLS
// listeners apply the rules; see docs/guides/mutual-tls.md. A nil *Access is equivalent to the zero
// value, which contains no rules.
type Access struct {
	// Allow lists the allowed callers. Each entry is either a service name or a name prefix
	// followed by "*". A caller without an identity never matches.
	Allow []string `json:"allow"`

	// Enforce causes listeners to reject callers that do not match Allow. If it is false, the rules
	// are a dry run that only shows which callers would be rejected.
	Enforce bool `json:"enforce"`
}

// Allows reports whether a caller's identity matches an entry in Allow. The identity must be
// lowercase, or empty if the caller has no identity.
func (a *Access) Allows(identity string) bool {
	if a == nil || identity == "" {
		return false
	}
	return slices.ContainsFunc(a.Allow, func(pattern string) bool {
		if prefix, isPrefix := strings.CutSuffix(pattern, "*"); isPrefix {
			return strings.HasPrefix(identity, prefix)
		}
		return identity == pattern
	})
}

// IsEmpty reports whether a is nil or contains no rules.
func (a *Access) IsEmpty() bool {
	if a == nil {
		return true
	}
	return !a.Enforce && len(a.Allow) == 0
}

// Enforced reports whether a is non-nil and Enforce is set.
func (a *Access) Enforced() bool { return a != nil && a.Enforce }

// Refuses reports whether the access rules deny a caller with the given identity. It returns true
// only if the rules are enforced and do not allow that identity.
func (a *Access) Refuses(identity string) bool { return a.Enforced() && !a.Allows(identity) }

// String returns a summary such as "enforced: billing*, shop", or "" if there are no rules. The
// summary is stored in the history, so its format must not change.
func (a *Access) String() string {
	switch {
	case a.Enforced():
		return "enforced: " + cmp.Or(strings.Join(a.Allow, ", "), "nobody")
	case !a.IsEmpty():
		return "not enforced: " + strings.Join(a.Allow, ", ")
	default:
		return ""
	}
}

// AccessRules returns p.Access, or nil if p is nil.
func (p *Policy) AccessRules() *Access {
	if p == nil {
		return nil
	}
	return p.Access
}

// normalize converts the names to lower case, sorts them, and removes duplicates.
func (a *Access) normalize() {
	for n, pattern := range a.Allow {
		a.Allow[n] = FoldName(pattern)
	}
	slices.Sort(a.Allow)
	a.Allow = slices.Compact(a.Allow)
}

func (a *Access) validate() error {
	if a == nil {
		return nil
	}
	for n, pattern := range a.Allow {
		name := pattern
		if prefix, isPrefix := strings.CutSuffix(pattern, "*"); isPrefix {
			name = prefix + "x" // A prefix is valid if it begins a valid name.
		}
		if ValidateIdentity("", name) != nil {
			field := fmt.Sprintf("access.allow[%d]", n)
			return invalid(field,
				`must be an identity such as "shop" or a prefix such as "billing*", not %.130q`, pattern)
		}
	}
	if err := validateCount("access.allow", len(a.Allow), maxAllowed); err != nil {
		return err
	}
	return validateLength("access.allow", strings.Join(a.Allow, ""), maxAllowedBytes)
}

// ValidateIdentity checks that a service name can be used as the identity in a certificate. If not,
// it returns an [InvalidError] with the given field name.
//
// The name must be lowercase and must not contain ":" or "/". These two characters are valid in
// service names, but not in a path segment of a SPIFFE ID.
//
// It is for Muster's own use and may change in any release.
func ValidateIdentity(field, service string) error {
	isStoredName := ValidName(service) && service == FoldName(service)
	fitsSPIFFE := !strings.ContainsAny(service, ":/")
	if isStoredName && fitsSPIFFE && service != HostService {
		return nil
	}
	return invalid(field, "%.130q is not a valid identity: "+
		"must be a service name that contains only letters, digits, dots, dashes and underscores", service)
}

// validateIdentity applies the additional rules for an instance with an identity. Its listener
// admits the health checks of the nodes whatever the access rules say, so a check must not be able
// to change anything.
func (i *Instance) validateIdentity() error {
	if !i.Identity {
		return nil
	}
	for n, c := range i.Checks {
		onlyReads := c.Method == http.MethodGet || c.Method == http.MethodHead
		if c.Type == CheckHTTP && !onlyReads {
			return invalid(fmt.Sprintf("checks[%d].method", n),
				"must be GET or HEAD if the instance has an mTLS identity")
		}
	}
	return ValidateIdentity("service", i.Service)
}
