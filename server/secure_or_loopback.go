package server

import (
	"fmt"
	"net"
	"net/netip"
	"time"
)

// minServiceCertTTL leaves time for a renewal, although the times in a certificate are whole
// seconds.
const minServiceCertTTL = 2 * time.Second

// validateAccess returns an error unless the node is secure, listens only on the loopback
// interface, or is insecure on purpose.
func (c Config) validateAccess() error {
	tlsDir := c.nameOf("TLSDir")
	insecure := c.nameOf("Insecure")
	public := c.nameOf("Public")
	switch {
	case c.TLSDir != "" && c.Insecure:
		return fmt.Errorf("%s and %s are mutually exclusive", tlsDir, insecure)
	case c.ServiceCertTTL != 0 && c.ServiceCertTTL < minServiceCertTTL:
		return c.invalid("ServiceCertTTL", c.ServiceCertTTL, "must be at least "+minServiceCertTTL.String())
	case c.TLSDir != "":
		return c.Public.Validate(public)
	case len(c.Public) > 0:
		return fmt.Errorf("%s has no effect without %s: all services are public when TLS is disabled", public, tlsDir)
	case c.Insecure:
		return nil
	}

	for _, a := range c.addresses() {
		if !IsLoopback(a.bound) {
			return fmt.Errorf("%s %s is not a loopback address, so anyone who can reach it could modify the registry: "+
				"enable TLS and tokens with %s (see 'muster help tls init'), or accept the risk with %s",
				c.nameOf(a.boundField), a.bound, tlsDir, insecure)
		}
	}
	if c.DNSAddr != "" && !IsLoopback(c.DNSAddr) {
		return fmt.Errorf("%s %s is not a loopback address, so anyone who can reach it could read the registry: "+
			"enable TLS and tokens with %s and %s, or accept the risk with %s",
			c.nameOf("DNSAddr"), c.DNSAddr, tlsDir, public, insecure)
	}
	return nil
}

// IsLoopback reports whether a valid host:port is on the loopback interface.
// The only host name that counts is localhost, because the address of any other name can change.
func IsLoopback(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	if host == "localhost" {
		return true
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback()
}
