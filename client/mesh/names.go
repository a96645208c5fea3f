package mesh

import (
	"net/url"
	"strings"

	"github.com/musterhq/muster/registry"
)

// serviceDomain follows the name of a service in a host.
const serviceDomain = ".service.muster"

// ServiceOf returns the service that a host without a port names by default; see [WithServices]. Only the host decides. If the
// registry were asked, calls to other hosts would depend on it, and a service named api.example.com would get the calls to that host.
func ServiceOf(host string) (service string, ok bool) {
	name := strings.TrimSuffix(host, ".")
	if n := len(name) - len(serviceDomain); n > 0 && strings.EqualFold(name[n:], serviceDomain) {
		return name[:n], true
	}
	return host, !strings.ContainsAny(host, ".:") && !strings.EqualFold(host, "localhost") && registry.ValidName(host)
}

// HostOf returns the shortest host that names a service. It is the inverse of [ServiceOf].
func HostOf(service string) string {
	if name, ok := ServiceOf(service); ok && name == service {
		return service
	}
	return service + serviceDomain
}

// serviceOfURL is the default of [WithServices].
func serviceOfURL(u *url.URL) (service string, ok bool) {
	if !isHTTP(u) {
		return "", false
	}
	return ServiceOf(u.Hostname())
}

func isHTTP(u *url.URL) bool { return u.Scheme == "http" || u.Scheme == "https" }
