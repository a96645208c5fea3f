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

// Access says who may call a service. The listeners of the service follow it; see docs/guides/mutual-tls.md.
// Nil is like the zero value.
type Access struct {
	// Allow has names of services, and prefixes of names followed by *.
	// A caller without an identity matches none of them.
	Allow []string `json:"allow"`

	// Enforce refuses all other callers. Without it, Allow only tells who would be refused.
	Enforce bool `json:"enforce"`
}

// Allows reports whether Allow has a caller, whose identity is in lower case. It is "" for a caller without one.
func (a *Access) Allows(identity string) bool {
	return a != nil && identity != "" && slices.ContainsFunc(a.Allow, func(pattern string) bool {
		prefix, isPrefix := strings.CutSuffix(pattern, "*")
		return identity == pattern || (isPrefix && strings.HasPrefix(identity, prefix))
	})
}

// IsEmpty reports whether there are no rules.
func (a *Access) IsEmpty() bool { return a == nil || (!a.Enforce && len(a.Allow) == 0) }

// Enforced reports whether Enforce is set.
func (a *Access) Enforced() bool { return a != nil && a.Enforce }

// Refuses reports whether listeners refuse a caller now.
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

// Callable returns the instances of a service as callers must see them. If the rules are enforced, those without an
// identity are in maintenance, because nothing proves that they belong to the service. Callable does not change the
// list.
func (a *Access) Callable(instances []Instance) []Instance {
	if !a.Enforced() {
		return instances
	}
	instances = slices.Clone(instances)
	for n := range instances {
		if !instances[n].Identity {
			instances[n].Maintenance = Maintenance{Enabled: true, Reason: "it has no identity, and access rules are enforced"}
		}
	}
	return instances
}

// normalize sorts the names, and keeps each once in lower case.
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
			return invalid(fmt.Sprintf("access.allow[%d]", n), "%.130q is neither an identity such as shop nor a prefix such as billing*", pattern)
		}
	}
	return cmp.Or(validateCount("access.allow", len(a.Allow), maxAllowed), validateLength("access.allow", strings.Join(a.Allow, ""), maxAllowedBytes))
}

// ValidateIdentity returns an [InvalidError] for a field unless a service with this name, in lower case, can have a
// certificate. A SPIFFE ID allows fewer characters than the registry.
func ValidateIdentity(field, service string) error {
	if !ValidName(service) || service != FoldName(service) || service == HostService || strings.ContainsAny(service, ":/") {
		return invalid(field, "%.130q can't be an identity: use the name of a service that has only letters, digits, dots, dashes and underscores", service)
	}
	return nil
}

// validateIdentity limits the checks of an instance with an identity.
// Listeners admit the nodes, so a check must not change anything.
func (i *Instance) validateIdentity() error {
	if !i.Identity {
		return nil
	}
	for n, c := range i.Checks {
		if c.Type == CheckHTTP && c.Method != http.MethodGet && c.Method != http.MethodHead {
			return invalid(fmt.Sprintf("checks[%d].method", n), "must be GET or HEAD for an instance with an identity")
		}
	}
	return ValidateIdentity("service", i.Service)
}
