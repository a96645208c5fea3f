package probe

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/musterhq/muster/internal/ipaddr"
)

// Guard decides which addresses may be probed. It checks the address of every connection after name
// resolution, so that a name can't bypass it. These addresses are forbidden:
//
//  1. the endpoints of the registry itself, and unspecified, multicast and broadcast addresses,
//     without exception;
//  2. networks in Deny;
//  3. unless Allow contains them: link-local addresses, the metadata services of clouds, and
//     loopback.
//
// All other addresses are allowed, including private networks. If an IPv6 address embeds an IPv4
// address, as those of NAT64 and tunnels do, both must be allowed.
//
// A check with expect_body may only use the networks in Allow.
// Otherwise a client could register many such checks to guess a body byte by byte.
type Guard struct {
	// Loopback allows loopback addresses. Set it if the node itself can be reached only from its
	// own machine.
	Loopback bool

	// AnyBody lets checks compare the body at all allowed addresses.
	// Set it only if no other process can register checks.
	AnyBody bool

	// Own returns the current endpoints of the registry's nodes. An unspecified address stands for
	// all addresses of this machine. Own is called for every new connection and must not block. It
	// may be nil.
	Own func() []netip.AddrPort

	Allow, Deny []netip.Prefix
}

// ForbiddenError reports that an address must not be probed.
type ForbiddenError struct {
	Address netip.AddrPort
	Reason  string
}

// Error returns the address and the reason.
func (e *ForbiddenError) Error() string {
	return fmt.Sprintf("health checks to %s are forbidden: %s", e.Address, e.Reason)
}

const ownEndpoint = "the address is one of the registry's own endpoints; check the instance's own port instead"

// Check returns a [ForbiddenError] if the address must not be probed. Any other error means that
// this node can't tell at the moment.
func (g *Guard) Check(to netip.AddrPort) error {
	for _, a := range ipaddr.Destinations(to.Addr()) {
		own, err := g.isOwn(a, to.Port())
		if err != nil {
			return err
		}
		if own {
			return &ForbiddenError{Address: to, Reason: ownEndpoint}
		}
		if reason := g.forbids(a); reason != "" {
			return &ForbiddenError{Address: to, Reason: reason}
		}
	}
	return nil
}

func (g *Guard) allowsBody(a netip.Addr) bool { return g.AnyBody || contains(g.Allow, a) }

// forbids returns why an address is forbidden, or "".
func (g *Guard) forbids(a netip.Addr) string {
	switch {
	case a.IsUnspecified() || thisNetwork.Contains(a):
		return "wildcard addresses (0.0.0.0/8 and ::) cannot be checked; use the instance's own address"
	case a.IsMulticast() || a == broadcast:
		return "multicast and broadcast addresses cannot be checked; use the instance's own address"
	case contains(g.Deny, a):
		return "the address is blocked by the check-deny setting; remove the check or ask the operator to allow it"
	case contains(g.Allow, a):
		return ""
	case a.IsLinkLocalUnicast():
		return "the address is link-local; to allow it, add it to the check-allow setting"
	case ipaddr.IsMetadataService(a):
		return "the address belongs to a cloud metadata service; to allow it, add it to the check-allow setting"
	case a.IsLoopback() && !g.Loopback:
		return "loopback addresses are blocked because this node listens on a non-loopback address; " +
			"to allow this address, add it to the check-allow setting"
	default:
		return ""
	}
}

// isOwn reports whether a node of the registry listens at the address.
func (g *Guard) isOwn(a netip.Addr, port uint16) (bool, error) {
	if g.Own == nil {
		return false, nil
	}
	onAllInterfaces := false
	for _, own := range g.Own() {
		if own.Port() != port {
			continue
		}
		address := own.Addr().WithZone("").Unmap()
		if address == a {
			return true, nil
		}
		onAllInterfaces = onAllInterfaces || address.IsUnspecified()
	}
	if onAllInterfaces {
		return isLocal(a)
	}
	return false, nil
}

// isLocal reports whether an address belongs to this machine. It fails if the process has no free
// file descriptor.
func isLocal(a netip.Addr) (bool, error) {
	if a.IsLoopback() || a.IsUnspecified() {
		return true, nil
	}
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return false, fmt.Errorf("list local interface addresses: %w", err)
	}
	return slices.ContainsFunc(addresses, func(address net.Addr) bool {
		p, err := netip.ParsePrefix(address.String())
		return err == nil && p.Addr().Unmap() == a
	}), nil
}

var (
	thisNetwork = netip.MustParsePrefix("0.0.0.0/8")
	broadcast   = netip.MustParseAddr("255.255.255.255")
)

// mappedPrefixBits is the length of ::ffff:0:0/96, the prefix of IPv4-mapped addresses.
const mappedPrefixBits = 96

// contains reports whether one of the networks contains an address.
// The address must not be IPv4-mapped.
func contains(networks []netip.Prefix, a netip.Addr) bool {
	return slices.ContainsFunc(networks, func(p netip.Prefix) bool {
		if p.Addr().Is4In6() && p.Bits() >= mappedPrefixBits {
			p = netip.PrefixFrom(p.Addr().Unmap(), p.Bits()-mappedPrefixBits)
		}
		return p.Contains(a)
	})
}
