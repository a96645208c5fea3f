package server

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"strconv"
	"time"

	"github.com/musterhq/muster/cluster/membership"
)

// Validate returns an error if the configuration is invalid. The error names the flag of the command line.
func (c Config) Validate() error {
	if c.ID == "" {
		return errors.New("--node-id is missing")
	}
	if !validID.MatchString(c.ID) {
		return fmt.Errorf("--node-id %q is not 1 to 63 letters, digits, dots, dashes or underscores", c.ID)
	}
	if c.DataDir == "" {
		return errors.New("--data-dir is missing: set the directory for the log and the state")
	}
	bound := []struct{ flag, address, advertised string }{
		{"http", c.HTTPAddr, c.AdvertiseHTTP},
		{"peer", c.PeerAddr, c.AdvertisePeer},
		{"gossip", c.GossipAddr, c.AdvertiseGossip},
	}
	for _, b := range bound {
		if err := validateAddress("--"+b.flag+"-addr", b.address); err != nil {
			return err
		}
		if b.advertised == "" && allInterfaces(b.address) {
			return fmt.Errorf("--%s-addr %s listens on all interfaces: set the address for other nodes with --advertise-%s",
				b.flag, b.address, b.flag)
		}
		if b.advertised == "" {
			continue
		}
		if err := validateAddress("--advertise-"+b.flag, b.advertised); err != nil {
			return err
		}
		if allInterfaces(b.advertised) {
			return fmt.Errorf("--advertise-%s %s is not an address that other nodes can connect to", b.flag, b.advertised)
		}
	}
	if err := validateAddress("--dns-addr", c.DNSAddr); err != nil && c.DNSAddr != "" {
		return err
	}
	if c.DNSTTL < 0 || c.DNSTTL > 24*time.Hour || c.DNSTTL%time.Second != 0 {
		return fmt.Errorf("--dns-ttl must be whole seconds from 0s to 24h, not %s", c.DNSTTL)
	}
	for _, address := range c.Join {
		if err := validateAddress("--join", address); err != nil {
			return err
		}
	}
	if c.BootstrapExpect < 0 || c.BootstrapExpect > membership.MaxInitialVoters {
		return fmt.Errorf("--bootstrap-expect must be 1 to %d voters, not %d", membership.MaxInitialVoters, c.BootstrapExpect)
	}
	if c.NonVoter && c.BootstrapExpect > 0 {
		return errors.New("--nonvoter and --bootstrap-expect exclude each other: a read replica can't form a cluster")
	}
	if c.NonVoter && len(c.Join) == 0 {
		return errors.New("--nonvoter needs --join: a read replica must join a cluster")
	}
	if c.DeadAfter < 0 || (c.DeadAfter > 0 && c.DeadAfter < time.Second) {
		return fmt.Errorf("--dead-after must be at least 1s, not %s", c.DeadAfter)
	}
	if c.RaftMultiplier < 0 || c.RaftMultiplier > 20 {
		return fmt.Errorf("--raft-multiplier must be 1 to 20, not %d", c.RaftMultiplier)
	}
	return c.validateAccess()
}

var validID = regexp.MustCompile(`^[A-Za-z0-9._-]{1,63}$`)

func validateAddress(flag, address string) error {
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return fmt.Errorf("%s %q does not have the form host:port", flag, address)
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return fmt.Errorf("%s %q has no port between 0 and 65535", flag, address)
	}
	return nil
}

// allInterfaces reports whether an address stands for all network interfaces.
func allInterfaces(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	ip, err := netip.ParseAddr(host)
	return host == "" || (err == nil && ip.IsUnspecified())
}

// CheckAddresses finds addresses that can't work between several machines, such as the default ones on the loopback
// interface. It returns an error if the other nodes could never reach this one, and otherwise warnings. Both name the
// flag to correct. The configuration must be valid.
func (c Config) CheckAddresses() (warnings []string, err error) {
	nodes := []nodeAddress{
		{flag: "--peer-addr", advertiseFlag: "--advertise-peer", bound: c.PeerAddr, advertised: c.AdvertisePeer},
		{flag: "--gossip-addr", advertiseFlag: "--advertise-gossip", bound: c.GossipAddr, advertised: c.AdvertiseGossip, resolved: true},
	}
	// remote is a flag with its value that shows that the cluster has other machines.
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
			break // Each unknown name could take seconds.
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
			return nil, fmt.Errorf("%s is the loopback address %s, which other machines can't reach, but %s is for several machines: "+
				"set %s to an address of this machine in their network", a, ip, remote, a.changeFlag())
		}
	}
	api := nodeAddress{flag: "--http-addr", advertiseFlag: "--advertise-http", bound: c.HTTPAddr, advertised: c.AdvertiseHTTP}
	if ip, ok := api.ip(); ok && ip.IsLoopback() {
		warnings = append(warnings, fmt.Sprintf("%s is the loopback address %s: clients on other machines can't use this node, "+
			"even when it is the leader; set --http-addr or --advertise-http", api, ip))
	}
	return append(warnings, c.checkJoinPorts()...), nil
}

// checkJoinPorts warns about join addresses with the port of the API or of the peers.
// All nodes usually have the same ports.
func (c Config) checkJoinPorts() (warnings []string) {
	gossip := portOf(cmp.Or(c.AdvertiseGossip, c.GossipAddr))
	for _, address := range c.Join {
		port := portOf(address)
		if port == gossip {
			continue
		}
		for flag, other := range map[string]string{"--http-addr": c.HTTPAddr, "--peer-addr": c.PeerAddr} {
			if port == portOf(other) {
				warnings = append(warnings, fmt.Sprintf("--join %s has the port of %s, but nodes find each other at their gossip "+
					"addresses: is it port %s?", address, flag, gossip))
			}
		}
	}
	return warnings
}

func portOf(address string) string {
	_, port, _ := net.SplitHostPort(address)
	return port
}

// nodeAddress is an address on which a node listens, and the one that the others get instead, if any.
type nodeAddress struct {
	flag, advertiseFlag string
	bound, advertised   string
	resolved            bool // the others get the IP address of an advertised name, not the name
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

// ip returns the IP address that the other nodes use. It is unknown for names that they resolve themselves: on many
// machines, the own name stands for a loopback address.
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

// ipOf returns the first IP address of a host:port. If there is none, the node reports that when it uses the address.
func ipOf(address string) (netip.Addr, bool) {
	endpoints := resolve(address)
	if len(endpoints) == 0 {
		return netip.Addr{}, false
	}
	return endpoints[0].Addr(), true
}
