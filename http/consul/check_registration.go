package consul

import (
	"cmp"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

const (
	// defaultTimeout is the timeout of a check that sets none, as in Consul.
	defaultTimeout = 10 * time.Second

	// A shorter TTL or interval, or a longer interval, is adjusted to these limits, because Muster would refuse it.
	minTTL      = time.Second
	minInterval = time.Second
	maxInterval = 24 * time.Hour

	// minDeregisterAfter is the lowest DeregisterCriticalServiceAfter, as in Consul. Applications rely on this minimum,
	// because their checks begin as critical.
	minDeregisterAfter = time.Minute
	maxDeregisterAfter = 365 * 24 * time.Hour

	// defaultDeregisterAfter removes the instance that an application leaves behind when it moves to another host.
	// Consul removes such an instance together with its dead agent, after the same time.
	defaultDeregisterAfter = 72 * time.Hour
)

// checkRequest is a check that a client registers with the agent's endpoints.
type checkRequest struct {
	CheckID, Name, Notes, Status string
	definition
	TTL                                          duration
	SuccessBeforePassing, FailuresBeforeCritical int
	DisableRedirects                             bool

	// Muster does not support these fields. They are decoded so that a check which uses them can be refused.
	Args, ScriptArgs                                                      []string
	Script, DockerContainerID, H2PING, OSService, AliasNode, AliasService string
}

// isEmpty reports whether the client has only sent a placeholder.
func (r checkRequest) isEmpty() bool {
	hasNameOrStatus := r.CheckID != "" || r.Name != "" || r.Status != ""
	hasTimes := r.TTL != 0 || r.Interval != 0 || r.DeregisterCriticalServiceAfter != 0
	if hasNameOrStatus || hasTimes {
		return false
	}
	return !r.isProbe() && r.missingFeature() == ""
}

// isProbe reports whether the check has a target that Muster must connect to.
func (r *checkRequest) isProbe() bool {
	return r.HTTP != "" || r.TCP != "" || r.GRPC != ""
}

// missingFeature names what the check needs and Muster does not have, or is "".
func (r *checkRequest) missingFeature() string {
	switch {
	case len(r.Args)+len(r.ScriptArgs) > 0, r.Script != "", r.DockerContainerID != "":
		return "script or Docker checks; run the script yourself, and report its result to a TTL check"
	case r.UDP != "", r.H2PING != "", r.OSService != "", r.AliasNode != "", r.AliasService != "":
		return "UDP, H2PING, OSService or alias checks; use an HTTP, TCP, gRPC or TTL check"
	case r.TCPUseTLS:
		return "TCP checks with TLS; remove TCPUseTLS, or use an HTTP check"
	case r.Body != "":
		return "HTTP checks with a body; remove Body"
	default:
		return ""
	}
}

// check translates the request to a check with the given ID. i is the instance, or the record of the host, that gets
// the check. Times that Muster would refuse are adjusted.
func (r *checkRequest) check(from *call, id string, i *registry.Instance, host node.Host) (registry.Check, error) {
	c := registry.Check{
		Name:   id,
		Consul: &registry.ConsulCheck{Name: r.Name, Notes: r.Notes, DisableRedirects: r.DisableRedirects},
	}
	if i.Service != registry.HostService {
		wait := r.DeregisterCriticalServiceAfter
		c.DeregisterAfter = between(wait, defaultDeregisterAfter, minDeregisterAfter, maxDeregisterAfter)
	}

	status, known := parseStatus(cmp.Or(r.Status, critical))
	c.Status = status
	missing := r.missingFeature()
	isProbe := r.isProbe()
	switch {
	case missing != "":
		return c, badRequest("Invalid check: Muster has no %s", missing)
	case !known:
		return c, badRequest("Invalid check: the status must be passing, warning or critical, not %.100q", r.Status)
	case r.Interval > 0 && r.TTL > 0:
		return c, badRequest("Invalid check: Interval and TTL cannot both be specified")
	case isProbe && r.Interval <= 0:
		return c, badRequest("Invalid check: Interval must be > 0 for HTTP, TCP and gRPC checks")
	case !isProbe && r.TTL <= 0:
		return c, badRequest("Invalid check: TTL must be > 0 for TTL checks")
	}

	if !isProbe {
		c.Type = registry.CheckTTL
		c.TTL = registry.Duration(max(time.Duration(r.TTL), minTTL))
		return c, nil
	}

	if c.Status == registry.Unhealthy {
		// An unknown status is shown as critical too, but a check with this status runs immediately.
		c.Status = registry.Unknown
	}
	c.Interval = between(r.Interval, 0, minInterval, maxInterval)
	maxTimeout := min(time.Duration(c.Interval), registry.MaxCheckTimeout)
	c.Timeout = between(r.Timeout, defaultTimeout, 0, maxTimeout)
	c.Rise = max(r.SuccessBeforePassing, 1)
	c.Fall = max(r.FailuresBeforeCritical, 1)
	return c, r.setTarget(from, &c, i, host)
}

// between returns the duration within the limits that is closest to d. If d is not positive, byDefault replaces it.
func between(d duration, byDefault, lowest, highest time.Duration) registry.Duration {
	wanted := time.Duration(d)
	if wanted <= 0 {
		wanted = byDefault
	}
	return registry.Duration(min(max(wanted, lowest), highest))
}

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
		return badRequest("Invalid check: %.300q does not have the form host:port", target)
	}
	c.TLSSkipVerify = c.TLS && r.TLSSkipVerify

	to, err := from.checkAddress(address, i, host)
	if err != nil {
		return err
	}
	if to != i.Address {
		c.Consul.Address = to
	}

	// Wherever the check connects, its TLS handshake and its Host header use the names that the client has written.
	// An empty or unspecified address, such as 0.0.0.0, is not a name.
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

// setHTTP makes c an HTTP check with the method, path and headers of the request. It returns the URL of the check.
func (r *checkRequest) setHTTP(c *registry.Check) (*url.URL, error) {
	u, err := url.Parse(r.HTTP)
	if err != nil || !isCheckURL(u) {
		return nil, badRequest(
			"Invalid check: HTTP must be a URL that begins with http:// or https:// and has no password")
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

// checkAddress returns where a check that names an address connects: to the instance or to its host. A host name is
// resolved only at the registration, so a later change in DNS can't send the check to a third machine.
func (c *call) checkAddress(address string, i *registry.Instance, host node.Host) (string, error) {
	switch {
	case meansOwnMachine(address), sameAddress(address, i.Address):
		return i.Address, nil
	case sameAddress(address, host.Address):
		return host.Address, nil
	}

	to, err := c.node.ResolveCheckName(c.request.Context(), c.caller, address, i.Address, host.Address)
	if to == "" && err == nil {
		err = badRequest("Invalid check: Muster does not check a third machine; "+
			"%.300q must be localhost, the service's Address %q, the address %s of its host, "+
			"or a name that the nodes resolve to one of these addresses",
			address, i.Address, host.Address)
	}
	return to, err
}

// meansOwnMachine reports whether the address in a check names the machine on which Consul's agent would run it.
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
