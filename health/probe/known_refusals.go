package probe

import (
	"cmp"
	"errors"
	"net/netip"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/ipaddr"
)

// Refusal returns why this prober will never run a check with its current settings. It does not use
// the network, so nil also means that only a probe can tell, for example for most host names.
func (p *Prober) Refusal(t Target) error {
	if t.Identity != "" {
		if _, err := p.config.Certificate(); errors.Is(err, auth.ErrNoServicesCA) {
			return err
		}
	}

	addresses := knownAddresses(t.Address)
	if len(addresses) == 0 {
		allowsNoBody := !p.config.Guard.AnyBody && len(p.config.Guard.Allow) == 0
		if t.Check.ExpectBody != "" && allowsNoBody {
			return errors.New(bodyNotAllowed)
		}
		return nil
	}

	// A probe tries each address of a name, so one allowed address is enough.
	var refusal *ForbiddenError
	for _, a := range addresses {
		err := p.checkTarget(&t, netip.AddrPortFrom(a, uint16(cmp.Or(t.Check.Port, t.Port))))
		forbidden, ok := errors.AsType[*ForbiddenError](err)
		if !ok {
			return nil
		}
		if refusal == nil {
			refusal = forbidden
		}
	}
	return refusal
}

// knownAddresses returns the IP addresses of a host, or nil if only a name server knows them.
func knownAddresses(host string) []netip.Addr {
	if host == "localhost" {
		return []netip.Addr{netip.MustParseAddr("127.0.0.1"), netip.IPv6Loopback()}
	}
	if a, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{a}
	}
	return nil
}

const bodyNotAllowed = "expect_body requires the target address to be in a check-allow network; " +
	"remove expect_body or ask the operator to add the address to the check-allow setting of all nodes"

// checkTarget is like [Guard.Check], but also applies the guard's rule for expect_body.
func (p *Prober) checkTarget(t *Target, to netip.AddrPort) error {
	if err := p.config.Guard.Check(to); err != nil {
		return err
	}
	for _, a := range ipaddr.Destinations(to.Addr()) {
		if t.Check.ExpectBody != "" && !p.config.Guard.allowsBody(a) {
			return &ForbiddenError{Address: to, Reason: bodyNotAllowed}
		}
	}
	return nil
}
