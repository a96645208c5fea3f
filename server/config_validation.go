package server

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"strconv"
	"time"

	"github.com/musterhq/muster/cluster/membership"
)

// The upper limits of [Config.DNSTTL] and [Config.RaftMultiplier].
const (
	maxDNSTTL         = 24 * time.Hour
	maxRaftMultiplier = 20
)

// Validate returns an error if the configuration is invalid. The error names the fields to correct;
// see [Config.FieldNames].
func (c Config) Validate() error {
	if c.ID == "" {
		return fmt.Errorf("%s is required", c.nameOf("ID"))
	}
	if !validID.MatchString(c.ID) {
		return c.invalid("ID", c.ID, "must be 1 to 63 letters, digits, dots, dashes or underscores")
	}
	if c.DataDir == "" {
		return fmt.Errorf("%s is required: choose a directory for the node's Raft log and state", c.nameOf("DataDir"))
	}

	for _, a := range c.addresses() {
		if err := c.validateNodeAddress(a); err != nil {
			return err
		}
	}

	if c.DNSAddr != "" {
		if err := c.validateAddress("DNSAddr", c.DNSAddr); err != nil {
			return err
		}
	}
	ttlInRange := c.DNSTTL >= 0 && c.DNSTTL <= maxDNSTTL
	if !ttlInRange || c.DNSTTL%time.Second != 0 {
		return c.invalid("DNSTTL", c.DNSTTL, "must be a whole number of seconds between 0s and 24h")
	}

	for _, address := range c.Join {
		if err := c.validateAddress("Join", address); err != nil {
			return err
		}
	}
	if c.BootstrapExpect < 0 || c.BootstrapExpect > membership.MaxInitialVoters {
		rule := fmt.Sprintf("must be between 1 and %d", membership.MaxInitialVoters)
		return c.invalid("BootstrapExpect", c.BootstrapExpect, rule)
	}
	if c.NonVoter && c.BootstrapExpect > 0 {
		return fmt.Errorf("%s and %s are mutually exclusive: a read replica cannot bootstrap a cluster",
			c.nameOf("NonVoter"), c.nameOf("BootstrapExpect"))
	}
	if c.NonVoter && len(c.Join) == 0 {
		return fmt.Errorf("%s requires %s: a read replica must join an existing cluster",
			c.nameOf("NonVoter"), c.nameOf("Join"))
	}

	if c.DeadAfter != 0 && c.DeadAfter < time.Second {
		return c.invalid("DeadAfter", c.DeadAfter, "must be at least 1s")
	}
	if c.RaftMultiplier < 0 || c.RaftMultiplier > maxRaftMultiplier {
		return c.invalid("RaftMultiplier", c.RaftMultiplier, fmt.Sprintf("must be between 1 and %d", maxRaftMultiplier))
	}
	return c.validateAccess()
}

// nameOf returns the name by which messages refer to a field of the configuration.
func (c Config) nameOf(field string) string {
	return cmp.Or(c.FieldNames[field], field)
}

// invalid returns the error for a value that breaks a rule.
func (c Config) invalid(field string, value any, rule string) error {
	return fmt.Errorf("invalid %s %q: %s", c.nameOf(field), fmt.Sprint(value), rule)
}

var validID = regexp.MustCompile(`^[A-Za-z0-9._-]{1,63}$`)

func (c Config) validateNodeAddress(a nodeAddress) error {
	if err := c.validateAddress(a.boundField, a.bound); err != nil {
		return err
	}
	if a.advertised == "" {
		if allInterfaces(a.bound) {
			return fmt.Errorf("cannot advertise wildcard address %s (%s); "+
				"set %s to the address that other nodes should use",
				a.bound, c.nameOf(a.boundField), c.nameOf(a.advertisedField))
		}
		return nil
	}
	if err := c.validateAddress(a.advertisedField, a.advertised); err != nil {
		return err
	}
	if allInterfaces(a.advertised) {
		return c.invalid(a.advertisedField, a.advertised, "must be an address that other nodes can connect to")
	}
	return nil
}

func (c Config) validateAddress(field, address string) error {
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return c.invalid(field, address, "must have the form host:port")
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return c.invalid(field, address, "port must be between 0 and 65535")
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
