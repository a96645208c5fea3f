package probe

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"slices"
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
	return fmt.Sprintf("checks of %s are forbidden: %s", e.Address, e.Reason)
}

// Check returns a [ForbiddenError] if the address must not be probed. Any other error means that
// this node can't tell at the moment.
func (g *Guard) Check(to netip.AddrPort) error {
	for _, a := range destinations(to.Addr()) {
		own, err := g.isOwn(a, to.Port())
		if err != nil {
			return err
		}
		if own {
			return &ForbiddenError{Address: to, Reason: "the registry itself listens there"}
		}
		if reason := g.forbids(a); reason != "" {
			return &ForbiddenError{Address: to, Reason: reason}
		}
	}
	return nil
}

func (g *Guard) allowsBody(a netip.Addr) bool { return g.AnyBody || contains(g.Allow, a) }

// destinations returns the addresses at which a connection to an address may arrive, each in its
// canonical form.
func destinations(a netip.Addr) []netip.Addr {
	a = a.WithZone("").Unmap()
	return append(embeddedIPv4(a), a)
}

// forbids returns why an address is forbidden, or "".
func (g *Guard) forbids(a netip.Addr) string {
	switch {
	case a.IsUnspecified() || thisNetwork.Contains(a):
		return "the address is unspecified"
	case a.IsMulticast() || a == broadcast:
		return "it is a multicast or broadcast address"
	case contains(g.Deny, a):
		return "it is denied by --check-deny"
	case contains(g.Allow, a):
		return ""
	case a.IsLinkLocalUnicast():
		return "the address is link-local; use --check-allow to allow it"
	case metadataServices[a]:
		return "it is the metadata service of a cloud; use --check-allow to allow it"
	case a.IsLoopback() && !g.Loopback:
		return "it is a loopback address, and this node listens on others; use --check-allow to allow it"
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
		return false, fmt.Errorf("list the addresses of this machine: %w", err)
	}
	return slices.ContainsFunc(addresses, func(address net.Addr) bool {
		p, err := netip.ParsePrefix(address.String())
		return err == nil && p.Addr().Unmap() == a
	}), nil
}

var (
	thisNetwork = netip.MustParsePrefix("0.0.0.0/8")
	broadcast   = netip.MustParseAddr("255.255.255.255")

	// metadataServices lists the metadata services of clouds whose addresses are not link-local.
	metadataServices = map[netip.Addr]bool{
		netip.MustParseAddr("fd00:ec2::254"):   true, // AWS
		netip.MustParseAddr("fd20:ce::254"):    true, // Google Cloud
		netip.MustParseAddr("100.100.100.200"): true, // Alibaba Cloud
		netip.MustParseAddr("168.63.129.16"):   true, // Azure
		netip.MustParseAddr("192.0.0.192"):     true, // Oracle Cloud
	}

	// embeddings lists the IPv6 networks whose addresses embed an IPv4 address, and the positions
	// of its bytes.
	embeddings = []struct {
		network  netip.Prefix
		bytes    [4]int
		inverted bool
	}{
		// IPv4-compatible
		{network: netip.MustParsePrefix("::/96"), bytes: [4]int{12, 13, 14, 15}},
		// IPv4-translated
		{network: netip.MustParsePrefix("::ffff:0:0:0/96"), bytes: [4]int{12, 13, 14, 15}},
		// NAT64
		{network: netip.MustParsePrefix("64:ff9b::/96"), bytes: [4]int{12, 13, 14, 15}},
		// local NAT64 with a /96
		{network: netip.MustParsePrefix("64:ff9b:1::/48"), bytes: [4]int{12, 13, 14, 15}},
		// local NAT64 with a /48
		{network: netip.MustParsePrefix("64:ff9b:1::/48"), bytes: [4]int{6, 7, 9, 10}},
		// 6to4
		{network: netip.MustParsePrefix("2002::/16"), bytes: [4]int{2, 3, 4, 5}},
		// Teredo server
		{network: netip.MustParsePrefix("2001::/32"), bytes: [4]int{4, 5, 6, 7}},
		// Teredo client
		{network: netip.MustParsePrefix("2001::/32"), bytes: [4]int{12, 13, 14, 15}, inverted: true},
	}
)

// embeddedIPv4 returns the IPv4 addresses that a kernel, router or translator may extract from an
// IPv6 address.
func embeddedIPv4(a netip.Addr) (embedded []netip.Addr) {
	if !a.Is6() {
		return nil
	}
	if a.IsUnspecified() || a.IsLoopback() {
		return nil // :: and ::1 lie in ::/96, but embed no IPv4 address.
	}

	from := a.As16()
	for _, e := range embeddings {
		if !e.network.Contains(a) {
			continue
		}
		var address [4]byte
		for n, position := range e.bytes {
			address[n] = from[position]
			if e.inverted {
				address[n] = ^address[n]
			}
		}
		embedded = append(embedded, netip.AddrFrom4(address))
	}
	if isISATAP(from) {
		embedded = append(embedded, netip.AddrFrom4([4]byte(from[12:])))
	}
	return embedded
}

// isISATAP reports whether an IPv6 address ends with an ISATAP interface identifier, whose last
// four bytes are an IPv4 address (RFC 5214, section 6.1). Such an address may be in any network.
func isISATAP(address [16]byte) bool {
	const private, global = 0x00005efe, 0x02005efe // the markers for the two kinds of IPv4 addresses
	marker := binary.BigEndian.Uint32(address[8:12])
	return marker == private || marker == global
}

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
