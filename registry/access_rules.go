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

// Access has the rules that say who may call a service. The listeners of the service apply them;
// see docs/guides/mutual-tls.md. A nil *Access behaves like the zero value, which has no rules.
type Access struct {
	// Allow has names of services, and prefixes of names followed by *.
	// A caller without an identity matches none of them.
	Allow []string `json:"allow"`

	// Enforce refuses all other callers. Without it, Allow only tells who would be refused.
	Enforce bool `json:"enforce"`
}

// Allows reports whether an entry of Allow matches the identity of a caller. The identity must be
// in lower case, or empty for a caller that has none.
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

// IsEmpty reports whether there are no rules.
func (a *Access) IsEmpty() bool {
	if a == nil {
		return true
	}
	return !a.Enforce && len(a.Allow) == 0
}

// Enforced reports whether Enforce is set.
func (a *Access) Enforced() bool { return a != nil && a.Enforce }

// Refuses reports whether listeners refuse a caller: the rules are enforced, and do not allow its
// identity.
func (a *Access) Refuses(identity string) bool { return a.Enforced() && !a.Allows(identity) }

// String returns a text such as "enforced: billing*, shop", or "" for no rules.
// The history stores it, so the format must not change.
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

// Callable returns the instances of a service as callers must see them. If the rules are enforced,
// an instance without an identity appears to be in maintenance, because nothing proves that it
// belongs to the service. Callable does not change its argument.
func (a *Access) Callable(instances []Instance) []Instance {
	if !a.Enforced() {
		return instances
	}
	instances = slices.Clone(instances)
	for n := range instances {
		if !instances[n].Identity {
			instances[n].Maintenance = Maintenance{
				Enabled: true,
				Reason:  "it has no identity, and access rules are enforced",
			}
		}
	}
	return instances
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
			return invalid(field, "%.130q is neither an identity such as shop nor a prefix such as billing*", pattern)
		}
	}
	if err := validateCount("access.allow", len(a.Allow), maxAllowed); err != nil {
		return err
	}
	return validateLength("access.allow", strings.Join(a.Allow, ""), maxAllowedBytes)
}

// ValidateIdentity returns an [InvalidError] with the given field unless the name of a service can
// be an identity in a certificate. The name must be in lower case. It must not contain ":" or "/":
// the registry allows these characters, but a segment of a SPIFFE ID does not.
func ValidateIdentity(field, service string) error {
	isStoredName := ValidName(service) && service == FoldName(service)
	fitsSPIFFE := !strings.ContainsAny(service, ":/")
	if isStoredName && fitsSPIFFE && service != HostService {
		return nil
	}
	return invalid(field, "%.130q can't be an identity: "+
		"use the name of a service that has only letters, digits, dots, dashes and underscores", service)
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
			return invalid(fmt.Sprintf("checks[%d].method", n), "must be GET or HEAD for an instance with an identity")
		}
	}
	return ValidateIdentity("service", i.Service)
}
