// Package ipaddr helps vet untrusted IP addresses before they are dialed. It lists the destinations
// that an address may lead to, such as an IPv4 address embedded in an IPv6 address. It also
// recognizes the addresses of some cloud metadata services.
package ipaddr

import (
	"encoding/binary"
	"net/netip"
)

// Destinations returns the addresses at which a connection to an address may arrive, each in its
// canonical form.
func Destinations(a netip.Addr) []netip.Addr {
	a = a.WithZone("").Unmap()
	return append(embeddedIPv4(a), a)
}

// IsMetadataService reports whether an address in canonical form is the metadata service of a cloud.
// It knows only those that are not link-local.
func IsMetadataService(a netip.Addr) bool { return metadataServices[a] }

var (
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
