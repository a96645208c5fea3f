package server

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
)

// CheckAddresses detects addresses that cannot work across machines, such as the loopback defaults.
// It returns an error if the other nodes could never reach this one, and warnings for lesser
// problems. Both name the field to correct. The configuration must be valid.
func (c Config) CheckAddresses() (warnings []string, err error) {
	addresses := c.addresses()
	api, nodes := addresses[0], addresses[1:]

	// Look for an address which shows that the cluster spans several machines.
	remote := ""
	for _, a := range nodes {
		if ip, ok := a.ip(); ok && !ip.IsLoopback() {
			remote = c.describe(a)
		}
	}
	for _, address := range c.Join {
		if remote != "" {
			break
		}
		ip, ok := ipOf(address)
		if !ok {
			break // Try no further names, because each lookup that fails could take seconds.
		}
		if !ip.IsLoopback() {
			remote = c.nameOf("Join") + " " + address
		}
	}
	if remote == "" {
		return nil, nil
	}

	for _, a := range nodes {
		if ip, ok := a.ip(); ok && ip.IsLoopback() {
			return nil, fmt.Errorf("%s resolves to the loopback address %s, but %s implies a multi-machine cluster: "+
				"set %s to an address that the other machines can reach",
				c.describe(a), ip, remote, c.nameOf(a.effectiveField()))
		}
	}

	if ip, ok := api.ip(); ok && ip.IsLoopback() {
		warning := fmt.Sprintf("%s resolves to the loopback address %s, so clients on other machines cannot "+
			"reach this node, even when it is the leader; set %s or %s",
			c.describe(api), ip, c.nameOf(api.boundField), c.nameOf(api.advertisedField))
		warnings = append(warnings, warning)
	}
	return append(warnings, c.checkJoinPorts()...), nil
}

// checkJoinPorts warns about join addresses that have this node's HTTP port or peer port. All nodes
// usually have the same ports, so such an address is probably not a gossip address.
func (c Config) checkJoinPorts() (warnings []string) {
	gossip := portOf(cmp.Or(c.AdvertiseGossip, c.GossipAddr))
	for _, address := range c.Join {
		port := portOf(address)
		if port == gossip {
			continue
		}
		for field, other := range map[string]string{"HTTPAddr": c.HTTPAddr, "PeerAddr": c.PeerAddr} {
			if port == portOf(other) {
				warning := fmt.Sprintf("%s %s uses the %s port instead of the gossip port; did you mean port %s?",
					c.nameOf("Join"), address, c.nameOf(field), gossip)
				warnings = append(warnings, warning)
			}
		}
	}
	return warnings
}

func portOf(address string) string {
	_, port, _ := net.SplitHostPort(address)
	return port
}

// nodeAddress is an address on which a node listens, and the address that it advertises instead, if
// any.
type nodeAddress struct {
	boundField, advertisedField string // in [Config]
	bound, advertised           string
	resolved                    bool // other nodes get the IP address of an advertised name, not the name
}

// addresses returns the HTTP, peer and gossip addresses, in that order.
func (c Config) addresses() []nodeAddress {
	return []nodeAddress{
		{boundField: "HTTPAddr", bound: c.HTTPAddr, advertisedField: "AdvertiseHTTP", advertised: c.AdvertiseHTTP},
		{boundField: "PeerAddr", bound: c.PeerAddr, advertisedField: "AdvertisePeer", advertised: c.AdvertisePeer},
		{
			boundField: "GossipAddr", bound: c.GossipAddr,
			advertisedField: "AdvertiseGossip", advertised: c.AdvertiseGossip,
			resolved: true,
		},
	}
}

// describe returns the name and the value of the field that other nodes use.
func (c Config) describe(a nodeAddress) string {
	return c.nameOf(a.effectiveField()) + " " + cmp.Or(a.advertised, a.bound)
}

// effectiveField returns the field that determines the address which other nodes use.
func (a nodeAddress) effectiveField() string {
	if a.advertised != "" {
		return a.advertisedField
	}
	return a.boundField
}

// ip returns the IP address that the other nodes use. It returns false for a name that they resolve
// themselves. Resolving that name here could mislead, because many machines resolve their own name
// to a loopback address.
func (a nodeAddress) ip() (netip.Addr, bool) {
	if a.advertised == "" {
		return ipOf(a.bound)
	}
	host, _, _ := net.SplitHostPort(a.advertised)
	if a.resolved || host == "localhost" {
		return ipOf(a.advertised)
	}
	ip, err := netip.ParseAddr(host)
	return ip, err == nil
}

// ipOf returns the first IP address of a host:port. It returns false if the host can't be resolved.
// The node reports that error later, when it uses the address.
func ipOf(address string) (netip.Addr, bool) {
	endpoints := resolve(address)
	if len(endpoints) == 0 {
		return netip.Addr{}, false
	}
	return endpoints[0].Addr(), true
}
