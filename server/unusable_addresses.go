package server

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
)

// CheckAddresses finds addresses that can't work between several machines, such as the default ones
// on the loopback interface. It returns an error if the other nodes could never reach this one, and
// otherwise warnings. Both name the flag to correct. The configuration must be valid.
func (c Config) CheckAddresses() (warnings []string, err error) {
	nodes := []nodeAddress{
		{
			flag:          "--peer-addr",
			advertiseFlag: "--advertise-peer",
			bound:         c.PeerAddr,
			advertised:    c.AdvertisePeer,
		},
		{
			flag:          "--gossip-addr",
			advertiseFlag: "--advertise-gossip",
			bound:         c.GossipAddr,
			advertised:    c.AdvertiseGossip,
			resolved:      true,
		},
	}

	// Look for an address which shows that the cluster has other machines.
	// remote gets its flag and its value.
	remote := ""
	for _, a := range nodes {
		if ip, ok := a.ip(); ok && !ip.IsLoopback() {
			remote = a.String()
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
			remote = "--join " + address
		}
	}
	if remote == "" {
		return nil, nil
	}

	for _, a := range nodes {
		if ip, ok := a.ip(); ok && ip.IsLoopback() {
			return nil, fmt.Errorf("%s is the loopback address %s, which other machines can't reach, "+
				"but %s is for several machines: set %s to an address of this machine in their network",
				a, ip, remote, a.changeFlag())
		}
	}

	api := nodeAddress{
		flag:          "--http-addr",
		advertiseFlag: "--advertise-http",
		bound:         c.HTTPAddr,
		advertised:    c.AdvertiseHTTP,
	}
	if ip, ok := api.ip(); ok && ip.IsLoopback() {
		warning := fmt.Sprintf("%s is the loopback address %s: clients on other machines can't use this node, "+
			"even when it is the leader; set --http-addr or --advertise-http", api, ip)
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
		for flag, other := range map[string]string{"--http-addr": c.HTTPAddr, "--peer-addr": c.PeerAddr} {
			if port == portOf(other) {
				warning := fmt.Sprintf("--join %s has the port of %s, "+
					"but nodes find each other at their gossip addresses: is it port %s?", address, flag, gossip)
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
	flag, advertiseFlag string
	bound, advertised   string
	resolved            bool // other nodes get the IP address of an advertised name, not the name
}

func (a nodeAddress) String() string {
	return a.changeFlag() + " " + cmp.Or(a.advertised, a.bound)
}

// changeFlag returns the flag that must be changed.
func (a nodeAddress) changeFlag() string {
	if a.advertised != "" {
		return a.advertiseFlag
	}
	return a.flag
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
