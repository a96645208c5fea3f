package server

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"strconv"
	"time"

	"github.com/musterhq/muster/cluster/membership"
)

// The largest values of --dns-ttl and --raft-multiplier.
// The messages of [Config.Validate] repeat them.
const (
	maxDNSTTL         = 24 * time.Hour
	maxRaftMultiplier = 20
)

// Validate returns an error if the configuration is invalid.
// The error names the flag of the command line.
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
		{flag: "http", address: c.HTTPAddr, advertised: c.AdvertiseHTTP},
		{flag: "peer", address: c.PeerAddr, advertised: c.AdvertisePeer},
		{flag: "gossip", address: c.GossipAddr, advertised: c.AdvertiseGossip},
	}
	for _, b := range bound {
		if err := validateAddress("--"+b.flag+"-addr", b.address); err != nil {
			return err
		}
		if b.advertised == "" && allInterfaces(b.address) {
			return fmt.Errorf("--%s-addr %s listens on all interfaces: "+
				"set the address for other nodes with --advertise-%s", b.flag, b.address, b.flag)
		}
		if b.advertised == "" {
			continue
		}
		if err := validateAddress("--advertise-"+b.flag, b.advertised); err != nil {
			return err
		}
		if allInterfaces(b.advertised) {
			return fmt.Errorf("--advertise-%s %s is not an address that other nodes can connect to",
				b.flag, b.advertised)
		}
	}

	if c.DNSAddr != "" {
		if err := validateAddress("--dns-addr", c.DNSAddr); err != nil {
			return err
		}
	}
	ttlInRange := c.DNSTTL >= 0 && c.DNSTTL <= maxDNSTTL
	if !ttlInRange || c.DNSTTL%time.Second != 0 {
		return fmt.Errorf("--dns-ttl must be whole seconds from 0s to 24h, not %s", c.DNSTTL)
	}

	for _, address := range c.Join {
		if err := validateAddress("--join", address); err != nil {
			return err
		}
	}
	if c.BootstrapExpect < 0 || c.BootstrapExpect > membership.MaxInitialVoters {
		return fmt.Errorf("--bootstrap-expect must be 1 to %d voters, not %d",
			membership.MaxInitialVoters, c.BootstrapExpect)
	}
	if c.NonVoter && c.BootstrapExpect > 0 {
		return errors.New("--nonvoter and --bootstrap-expect exclude each other: a read replica can't form a cluster")
	}
	if c.NonVoter && len(c.Join) == 0 {
		return errors.New("--nonvoter needs --join: a read replica must join a cluster")
	}

	if c.DeadAfter != 0 && c.DeadAfter < time.Second {
		return fmt.Errorf("--dead-after must be at least 1s, not %s", c.DeadAfter)
	}
	if c.RaftMultiplier < 0 || c.RaftMultiplier > maxRaftMultiplier {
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
	if host == "" {
		return true
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsUnspecified()
}
