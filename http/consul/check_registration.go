package consul

import (
	"cmp"
	"time"

	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

const (
	// defaultTimeout is the timeout of a check that sets none, as in Consul.
	defaultTimeout = 10 * time.Second

	// A shorter TTL or interval, or a longer interval, is adjusted to these limits, because Muster
	// would refuse it.
	minTTL      = time.Second
	minInterval = time.Second
	maxInterval = 24 * time.Hour

	// minDeregisterAfter is the lowest DeregisterCriticalServiceAfter, as in Consul. Applications
	// rely on this minimum, because their checks begin as critical.
	minDeregisterAfter = time.Minute
	maxDeregisterAfter = 365 * 24 * time.Hour

	// defaultDeregisterAfter removes the instance that an application leaves behind when it moves
	// to another host. Consul removes such an instance together with its dead agent, after the same
	// time.
	defaultDeregisterAfter = 72 * time.Hour
)

// checkRequest is a check that a client registers with the agent's endpoints.
type checkRequest struct {
	CheckID, Name, Notes, Status string
	definition
	TTL                                          duration
	SuccessBeforePassing, FailuresBeforeCritical int
	DisableRedirects                             bool

	// Muster does not support these fields. They are decoded so that a check which uses them can be
	// refused.
	Args, ScriptArgs                                                      []string
	Script, DockerContainerID, H2PING, OSService, AliasNode, AliasService string

	Shell, H2PingUseTLS, FailuresBeforeWarning, OutputMaxSize, ProxyHTTP, ProxyGRPC ignored

	// Consul ignores the ServiceID of a check that is part of a service's registration.
	ServiceID string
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

// missingFeature returns a message if the check uses an unsupported feature, and "" otherwise.
func (r *checkRequest) missingFeature() string {
	switch {
	case len(r.Args)+len(r.ScriptArgs) > 0, r.Script != "", r.DockerContainerID != "":
		return "script and Docker checks are not supported; run the script yourself and report to a TTL check"
	case r.UDP != "", r.H2PING != "", r.OSService != "", r.AliasNode != "", r.AliasService != "":
		return "UDP, H2PING, OSService and alias checks are not supported; use an HTTP, TCP, gRPC or TTL check"
	case r.TCPUseTLS:
		return "TCP checks with TLS are not supported; remove TCPUseTLS, or use an HTTP check"
	case r.Body != "":
		return "HTTP checks with a body are not supported; remove Body"
	default:
		return ""
	}
}

// check translates the request to a check with the given ID. i is the instance, or the record of
// the host, that gets the check. Times that Muster would refuse are adjusted.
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
		return c, badRequest("Invalid check: %s", missing)
	case !known:
		return c, badRequest("Invalid check: status must be passing, warning or critical, not %.100q", r.Status)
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
		// An unknown status is shown as critical too, but a check with this status runs
		// immediately.
		c.Status = registry.Unknown
	}
	c.Interval = between(r.Interval, 0, minInterval, maxInterval)
	c.Timeout = between(r.Timeout, defaultTimeout, 0, registry.MaxCheckTimeout)
	c.Rise = max(r.SuccessBeforePassing, 1)
	c.Fall = max(r.FailuresBeforeCritical, 1)
	return c, r.setTarget(from, &c, i, host)
}

// between returns the duration within the limits that is closest to d. If d is not positive,
// byDefault replaces it.
func between(d duration, byDefault, lowest, highest time.Duration) registry.Duration {
	wanted := time.Duration(d)
	if wanted <= 0 {
		wanted = byDefault
	}
	return registry.Duration(min(max(wanted, lowest), highest))
}
