package auth

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/registry"
)

// Permission is what a request requires of its caller.
type Permission string

// The permissions. Read, Write and UseIdentity apply to a service.
const (
	Read     Permission = "read"
	Write    Permission = "write"
	Checks   Permission = "checks"  // register instances with health checks, which makes the nodes connect to an address
	Metrics  Permission = "metrics" // read the metrics and the events of the cluster
	Operator Permission = "operator"

	UseIdentity Permission = "identity" // get certificates for a service
)

// On describes the permission for messages, such as "read on service payments".
// The service is "" for permissions without one.
func (p Permission) On(service string) string {
	switch service {
	case "":
		return string(p)
	case AllServices:
		return string(p) + " on all services"
	default:
		return string(p) + " on service " + service
	}
}

// WithAdvice is like [Permission.On], and also names the flag that grants the permission.
func (p Permission) WithAdvice(service string) string {
	text := fmt.Sprintf("%s; 'muster token create' grants it with --%s", p.On(service), p)
	switch {
	case p == Operator:
		return text + ", or use the certificate of an operator with --tls-dir"
	case service == AllServices:
		return text + " '*'"
	case service != "":
		return text + " " + service
	}
	return text
}

// RequireForChecks calls require with each permission that the health checks of an instance need, and returns the first
// error.
func RequireForChecks(i *registry.Instance, require func(permission Permission, service string) error) error {
	if !slices.ContainsFunc(i.Checks, registry.Check.IsProbe) {
		return nil
	}
	if err := require(Checks, ""); err != nil || !i.Identity {
		return err
	}
	return require(UseIdentity, i.Service) // These checks pass the access rules of the service.
}

// Permissions are what a token grants.
type Permissions struct {
	Read     Patterns `json:"read"`
	Write    Patterns `json:"write"` // includes Read
	Checks   bool     `json:"checks"`
	Metrics  bool     `json:"metrics"`
	Operator bool     `json:"operator"` // includes all other permissions

	Identity Patterns `json:"identity,omitempty"` // Write does not include it: tools that register other applications may write everything.
}

// Allows reports whether the permissions include the given one.
// If that applies to a service, the service may be [AllServices].
func (p *Permissions) Allows(permission Permission, service string) bool {
	switch {
	case p.Operator:
		return true
	case permission == Read:
		return p.Read.Match(service) || p.Write.Match(service)
	case permission == Write:
		return p.Write.Match(service)
	case permission == UseIdentity:
		return p.Identity.Match(service)
	default:
		return (permission == Checks && p.Checks) || (permission == Metrics && p.Metrics)
	}
}

// validate returns nil or a [registry.InvalidError].
func (p *Permissions) validate() error {
	if len(p.Read)+len(p.Write)+len(p.Identity) == 0 && !p.Metrics && !p.Operator {
		return &registry.InvalidError{Field: "permissions", Reason: "must include one of read, write, identity, metrics and operator"}
	}
	return cmp.Or(p.Read.Validate("permissions.read"), p.Write.Validate("permissions.write"), p.Identity.Validate("permissions.identity"))
}

// AllServices is the pattern that matches every service. As the name of a service, only this pattern matches it.
const AllServices = "*"

// maxPatterns limits a list of patterns. Each request searches it.
const maxPatterns = 256

// Patterns select services. Each is the name of a service, or a prefix of names followed by *.
type Patterns []string

// Match reports whether a pattern selects the service. Both may have any case.
func (p Patterns) Match(service string) bool {
	for _, pattern := range p {
		prefix, isPrefix := strings.CutSuffix(pattern, "*")
		if n := len(prefix); (len(service) == n || (isPrefix && len(service) > n)) && strings.EqualFold(service[:n], prefix) {
			return true
		}
	}
	return false
}

// Validate returns nil or a [registry.InvalidError] for a field.
func (p Patterns) Validate(field string) error {
	if len(p) > maxPatterns {
		return &registry.InvalidError{Field: field, Reason: fmt.Sprintf("has %d patterns, and the limit is %d", len(p), maxPatterns)}
	}
	for _, pattern := range p {
		name := pattern
		if prefix, isPrefix := strings.CutSuffix(pattern, "*"); isPrefix {
			name = prefix + "x" // A prefix is valid if it begins a valid name.
		}
		if !registry.ValidName(name) {
			reason := fmt.Sprintf("has %q, which is neither the name of a service nor a prefix such as pay*", pattern)
			return &registry.InvalidError{Field: field, Reason: reason}
		}
	}
	return nil
}
