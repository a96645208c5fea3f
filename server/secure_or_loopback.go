package server

import (
	"errors"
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
	switch {
	case c.TLSDir != "" && c.Insecure:
		return errors.New("--tls-dir and --insecure exclude each other: a node is either secure or insecure")
	case c.ServiceCertTTL != 0 && c.ServiceCertTTL < minServiceCertTTL:
		return fmt.Errorf("--service-cert-ttl must be at least %s, not %s", minServiceCertTTL, c.ServiceCertTTL)
	case c.TLSDir != "":
		return c.Public.Validate("--public")
	case len(c.Public) > 0:
		return errors.New("--public needs --tls-dir: without it, everybody may read and change all services")
	case c.Insecure:
		return nil
	}

	bound := []struct{ flag, address string }{
		{flag: "--http-addr", address: c.HTTPAddr},
		{flag: "--peer-addr", address: c.PeerAddr},
		{flag: "--gossip-addr", address: c.GossipAddr},
	}
	for _, b := range bound {
		if !IsLoopback(b.address) {
			return fmt.Errorf("%s %s is not a loopback address, "+
				"so everybody who reaches it could change the registry: "+
				"enable TLS and tokens with --tls-dir (see 'muster tls init --help'), or allow that with --insecure",
				b.flag, b.address)
		}
	}
	if c.DNSAddr != "" && !IsLoopback(c.DNSAddr) {
		return fmt.Errorf("--dns-addr %s is not a loopback address, "+
			"so everybody who reaches it could read the registry: "+
			"enable TLS and tokens with --tls-dir and --public, or allow that with --insecure", c.DNSAddr)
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
