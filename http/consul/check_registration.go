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
	// defaultTimeout is that of Consul's checks.
	defaultTimeout = 10 * time.Second

	// minDeregisterAfter is Consul's shortest wait. Applications rely on it, because their checks begin as critical.
	minDeregisterAfter = time.Minute

	// defaultDeregisterAfter removes the instances that applications leave behind when they return on another host.
	// Consul removes them with their dead agent, after the same time.
	defaultDeregisterAfter = 72 * time.Hour
)

// checkRequest is a check that a client registers with the agent's endpoints.
type checkRequest struct {
	CheckID, Name, Notes, Status string
	definition
	TTL                                          duration
	SuccessBeforePassing, FailuresBeforeCritical int
	DisableRedirects                             bool

	// Muster has none of these.
	Args, ScriptArgs                                                      []string
	Script, DockerContainerID, H2PING, OSService, AliasNode, AliasService string
}

// isEmpty reports whether the client has only sent a placeholder.
func (r checkRequest) isEmpty() bool {
	return cmp.Or(r.CheckID, r.Name, r.Status, r.HTTP, r.TCP, r.GRPC, r.missingFeature()) == "" &&
		cmp.Or(r.TTL, r.Interval, r.DeregisterCriticalServiceAfter) == 0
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

// check returns the check with an ID for an instance, or for the record of a host.
// It adjusts times that Muster would refuse.
func (r *checkRequest) check(from *call, id string, i *registry.Instance, host node.Host) (registry.Check, error) {
	c := registry.Check{Name: id, Consul: &registry.ConsulCheck{Name: r.Name, Notes: r.Notes, DisableRedirects: r.DisableRedirects}}
	if i.Service != registry.HostService {
		const longest = 365 * 24 * time.Hour
		c.DeregisterAfter = between(r.DeregisterCriticalServiceAfter, defaultDeregisterAfter, minDeregisterAfter, longest)
	}
	var known bool
	c.Status, known = parseStatus(cmp.Or(r.Status, critical))
	isProbe := r.HTTP != "" || r.TCP != "" || r.GRPC != ""
	switch missing := r.missingFeature(); {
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
	case !isProbe:
		c.Type, c.TTL = registry.CheckTTL, registry.Duration(max(time.Duration(r.TTL), time.Second))
		return c, nil
	}
	if c.Status == registry.Unhealthy {
		c.Status = registry.Unknown // It is shown as critical too, and its first run begins immediately.
	}
	c.Interval = between(r.Interval, 0, time.Second, 24*time.Hour)
	c.Timeout = between(r.Timeout, defaultTimeout, 0, min(time.Duration(c.Interval), registry.MaxCheckTimeout))
	c.Rise, c.Fall = max(r.SuccessBeforePassing, 1), max(r.FailuresBeforeCritical, 1)
	return c, r.setTarget(from, &c, i, host)
}

// between returns a duration within limits. The default replaces one that is not positive.
func between(d duration, byDefault, lowest, highest time.Duration) registry.Duration {
	return registry.Duration(min(max(cmp.Or(max(time.Duration(d), 0), byDefault), lowest), highest))
}

// setTarget sets the type of a check that Muster runs, and where it connects.
func (r *checkRequest) setTarget(from *call, c *registry.Check, i *registry.Instance, host node.Host) error {
	var target, urlHost string // host:port; the second as it was written in the URL
	switch {
	case r.HTTP != "":
		u, err := url.Parse(r.HTTP)
		if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.User != nil {
			return badRequest("Invalid check: HTTP must be a URL that begins with http:// or https:// and has no password")
		}
		c.Type, c.TLS, c.Method, c.Headers = registry.CheckHTTP, u.Scheme == "https", r.Method, map[string]string{}
		c.Path = strings.ReplaceAll(u.RequestURI(), " ", "%20")
		for name, values := range r.Header {
			c.Headers[http.CanonicalHeaderKey(name)] = strings.Join(values, ", ")
		}
		urlHost = u.Host
		target = net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), map[string]string{"http": "80", "https": "443"}[u.Scheme]))
	case r.GRPC != "":
		c.Type, c.TLS = registry.CheckGRPC, r.GRPCUseTLS
		target, c.GRPCService, _ = strings.Cut(r.GRPC, "/")
	default:
		c.Type, target = registry.CheckTCP, r.TCP
	}
	address, port, _ := net.SplitHostPort(target)
	if c.Port, _ = strconv.Atoi(port); c.Port <= 0 {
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
	// The request keeps the names that were written, wherever the connection goes.
	if address == "" || net.ParseIP(address).IsUnspecified() {
		address, urlHost = "", ""
	}
	if c.TLS || c.Type == registry.CheckGRPC {
		c.Consul.ServerName = cmp.Or(r.TLSServerName, address)
	}
	if urlHost != "" && (address != to || r.TLSServerName != "") {
		c.Headers["Host"] = cmp.Or(c.Headers["Host"], urlHost)
	}
	return nil
}

// checkAddress returns where a check that names an address connects: to the instance or to its host. A name is resolved
// only here, so a later change in DNS can't send the check to a third machine.
func (c *call) checkAddress(address string, i *registry.Instance, host node.Host) (string, error) {
	switch {
	case meansOwnMachine(address), sameAddress(address, i.Address):
		return i.Address, nil
	case sameAddress(address, host.Address):
		return host.Address, nil
	}
	to, err := c.node.ResolveCheckName(c.request.Context(), c.caller, address, i.Address, host.Address)
	if to == "" && err == nil {
		err = badRequest("Invalid check: Muster does not check a third machine; %.300q must be localhost, the service's Address %q, "+
			"the address %s of its host, or a name that the nodes resolve to one of these addresses", address, i.Address, host.Address)
	}
	return to, err
}

// meansOwnMachine reports whether the address in a check names the machine on which Consul's agent would run it.
func meansOwnMachine(address string) bool {
	ip, _ := netip.ParseAddr(address)
	return address == "" || strings.EqualFold(address, "localhost") || address == "127.0.0.1" || ip == netip.IPv6Loopback() ||
		ip.IsUnspecified()
}

func sameAddress(a, b string) bool {
	return (&registry.Instance{Address: a}).Normalize().Address == (&registry.Instance{Address: b}).Normalize().Address
}
