package consul

import (
	"cmp"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"

	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// setTarget sets the type of a check that Muster runs, and where it connects.
func (r *checkRequest) setTarget(from *call, c *registry.Check, i *registry.Instance, host node.Host) error {
	var (
		target  string // host:port
		urlHost string // the host of an HTTP check as it was written in the URL, with or without a port
	)
	switch {
	case r.HTTP != "":
		u, err := r.setHTTP(c)
		if err != nil {
			return err
		}
		defaultPort := "80"
		if c.TLS {
			defaultPort = "443"
		}
		target = net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), defaultPort))
		urlHost = u.Host
	case r.GRPC != "":
		c.Type = registry.CheckGRPC
		c.TLS = r.GRPCUseTLS
		target, c.GRPCService, _ = strings.Cut(r.GRPC, "/")
	default:
		c.Type = registry.CheckTCP
		target = r.TCP
	}

	address, port, _ := net.SplitHostPort(target)
	c.Port, _ = strconv.Atoi(port)
	if c.Port <= 0 {
		return badRequest("Invalid check: %.300q must be in host:port format", target)
	}
	c.TLSSkipVerify = c.TLS && r.TLSSkipVerify

	to, err := from.checkAddress(address, i, host)
	if err != nil {
		return err
	}
	if to != i.Address {
		c.Consul.Address = to
	}

	// Wherever the check connects, its TLS handshake and its Host header use the names that the
	// client has written. An empty or unspecified address, such as 0.0.0.0, is not a name.
	if address == "" || net.ParseIP(address).IsUnspecified() {
		address = ""
		urlHost = ""
	}
	if c.TLS || c.Type == registry.CheckGRPC {
		c.Consul.ServerName = cmp.Or(r.TLSServerName, address)
	}
	needsHostHeader := address != to || r.TLSServerName != ""
	if urlHost != "" && needsHostHeader {
		c.Headers["Host"] = cmp.Or(c.Headers["Host"], urlHost)
	}
	return nil
}

// setHTTP makes c an HTTP check with the method, path and headers of the request.
// It returns the URL of the check.
func (r *checkRequest) setHTTP(c *registry.Check) (*url.URL, error) {
	u, err := url.Parse(r.HTTP)
	if err != nil || !isCheckURL(u) {
		return nil, badRequest(
			"Invalid check: HTTP must be an http:// or https:// URL without a password")
	}

	c.Type = registry.CheckHTTP
	c.TLS = u.Scheme == "https"
	c.Method = r.Method
	c.Path = strings.ReplaceAll(u.RequestURI(), " ", "%20")
	c.Headers = map[string]string{}
	for name, values := range r.Header {
		c.Headers[http.CanonicalHeaderKey(name)] = strings.Join(values, ", ")
	}
	return u, nil
}

func isCheckURL(u *url.URL) bool {
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	return isHTTP && u.User == nil
}

// checkAddress returns where a check that names an address connects: to the instance or to its
// host. A host name is resolved only at the registration, so a later change in DNS can't send the
// check to a third machine.
func (c *call) checkAddress(address string, i *registry.Instance, host node.Host) (string, error) {
	switch {
	case meansOwnMachine(address), sameAddress(address, i.Address):
		return i.Address, nil
	case sameAddress(address, host.Address):
		return host.Address, nil
	}

	to, err := c.node.ResolveCheckName(c.request.Context(), c.caller, address, i.Address, host.Address)
	if to == "" && err == nil {
		err = badRequest("Invalid check: checks cannot target other machines; "+
			"replace %.300q with localhost, the service address %q, the host address %s, "+
			"or a DNS name that the Muster nodes resolve to one of those",
			address, i.Address, host.Address)
	}
	return to, err
}

// meansOwnMachine reports whether the address in a check names the machine on which Consul's agent
// would run it.
func meansOwnMachine(address string) bool {
	if address == "" || strings.EqualFold(address, "localhost") {
		return true
	}
	ip, _ := netip.ParseAddr(address)
	isLoopback := address == "127.0.0.1" || ip == netip.IPv6Loopback()
	return isLoopback || ip.IsUnspecified()
}

func sameAddress(a, b string) bool {
	return normalizeAddress(a) == normalizeAddress(b)
}

// normalizeAddress returns an address in the form in which an instance stores it.
func normalizeAddress(address string) string {
	i := registry.Instance{Address: address}
	return i.Normalize().Address
}
