package registry

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// checkTarget is what a check examines. It leaves out how often the check runs and how it judges a
// response, so that an edit of those does not take a whole service out of discovery.
type checkTarget struct {
	kind CheckType
	name string // only of a TTL check, whose reports are sent to its name

	address     string
	port        int
	tls         bool
	serverName  string
	hostHeader  string
	method      string
	path        string
	grpcService string
}

func (i *Instance) targetOf(c *Check) checkTarget {
	if !c.IsProbe() {
		return checkTarget{kind: c.Type, name: c.Name}
	}
	target := checkTarget{
		kind:        c.Type,
		address:     i.Address,
		port:        cmp.Or(c.Port, i.Port),
		tls:         c.TLS,
		method:      c.Method,
		path:        c.Path,
		grpcService: c.GRPCService,
	}
	for _, name := range slices.Sorted(maps.Keys(c.Headers)) { // All nodes must get the same result.
		if strings.EqualFold(name, "Host") {
			target.hostHeader = c.Headers[name]
		}
	}
	if c.Consul != nil {
		target.address = cmp.Or(c.Consul.Address, i.Address)
		target.serverName = c.Consul.ServerName
	}
	return target
}

func (i *Instance) hasCheck(name string, target checkTarget) bool {
	c := i.Check(name)
	return c != nil && i.targetOf(c) == target
}

// previousCheck returns the check of old that a check of i continues, or nil. That check has the
// same target, and either has the same name or was renamed. As in Consul, a check of Consul's API
// also continues one with the same name and another target.
func (i *Instance) previousCheck(old *Instance, c *Check) *Check {
	target := i.targetOf(c)
	namesake := old.Check(c.Name)
	keepsConsulID := c.Consul != nil && namesake != nil && namesake.Type == c.Type
	if keepsConsulID || old.hasCheck(c.Name, target) {
		return namesake
	}

	var previous *Check
	for n := range old.Checks {
		candidate := &old.Checks[n]
		wasRenamed := old.targetOf(candidate) == target && !i.hasCheck(candidate.Name, target)
		if !wasRenamed {
			continue
		}
		// If several checks fit, new names must not make the instance healthy.
		if previous == nil || candidate.Status == Unhealthy {
			previous = candidate
		}
	}
	return previous
}
