package codec

import (
	"maps"
	"math"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/registry"
)

// Policy describes a field with a policy.
func Policy(c *Coder, number protowire.Number, name string, p *registry.Policy) {
	message(c, number, name, func() { PolicyFields(c, p) })
}

// OptionalPolicy describes a field with a policy that can be nil.
func OptionalPolicy(c *Coder, number protowire.Number, name string, p **registry.Policy) {
	Optional(c, number, name, p, func(p *registry.Policy) { PolicyFields(c, p) })
}

// PolicyFields describes the fields of a policy.
func PolicyFields(c *Coder, p *registry.Policy) {
	String(c, 1, "service", &p.Service)
	split(c, 2, &p.Split)
	String(c, 3, "sticky_header", &p.Sticky.Header)
	String(c, 4, "sticky_cookie", &p.Sticky.Cookie)
	String(c, 5, "pin_header", &p.PinHeader)
	Number(c, 6, "timeout", &p.Timeout)
	Number(c, 7, "try_timeout", &p.TryTimeout)
	retries(c, 8, &p.Retries)
	List(c, 9, "routes", &p.Routes, func(r *registry.Route) { routeFields(c, r) })
	Number(c, 10, "modify_index", &p.ModifyIndex)
	Number(c, 11, "split_since", &p.SplitSince)
	Optional(c, 12, "access", &p.Access, func(a *registry.Access) {
		if c.decoding && a.Allow == nil {
			a.Allow = []string{} // [] instead of null in JSON
		}
		Strings(c, 1, "allow", &a.Allow)
		Bool(c, 2, "enforce", &a.Enforce)
	})
	Optional(c, 13, "auto_rollout", &p.AutoRollout, func(d *registry.Duration) { Number(c, 1, "value", d) })
	List(c, 14, "rollouts", (*[]registry.Rollout)(&p.Rollouts), func(r *registry.Rollout) { rolloutFields(c, r) })
}

// routeFields stores a timeout of 0 as a flag, because a number that is 0 is not written.
func routeFields(c *Coder, r *registry.Route) {
	var timeout registry.Duration
	if r.Timeout != nil {
		timeout = *r.Timeout
	}
	noTimeout := r.Timeout != nil && timeout == 0

	String(c, 1, "prefix", &r.Prefix)
	Bool(c, 2, "idempotent", &r.Idempotent)
	Number(c, 3, "timeout", &timeout)
	Number(c, 4, "try_timeout", &r.TryTimeout)
	retries(c, 5, &r.Retries)
	Bool(c, 6, "no_timeout", &noTimeout)

	setsTimeout := timeout != 0 || noTimeout
	if c.decoding && setsTimeout {
		r.Timeout = new(timeout)
	}
}

func retries(c *Coder, number protowire.Number, n **int) {
	Optional(c, number, "retries", n, func(n *int) { Number(c, 1, "value", n) })
}

// split stores the shares in the order of their versions.
func split(c *Coder, number protowire.Number, s *registry.Split) {
	type share struct {
		version string
		percent float64
	}
	var shares []share
	if !c.decoding {
		for _, version := range slices.Sorted(maps.Keys(*s)) {
			shares = append(shares, share{version, (*s)[version]})
		}
	}
	List(c, number, "split", &shares, func(s *share) {
		String(c, 1, "version", &s.version)
		Percent(c, 2, "share", &s.percent)
	})
	if !c.decoding {
		return
	}
	for _, decoded := range shares {
		if *s == nil {
			*s = registry.Split{}
		}
		(*s)[decoded.version] = decoded.percent
	}
}

// Percent describes a field with a share in percent, which is stored in hundredths of a percent.
func Percent(c *Coder, number protowire.Number, name string, share *float64) {
	hundredths := int(math.Round(*share * 100))
	Number(c, number, name, &hundredths)
	if c.decoding {
		*share = float64(hundredths) / 100
	}
}
