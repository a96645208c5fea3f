// Package hostname maps host names to service names and tags. It is shared by package mesh,
// package grpcresolver and the proxy.
package hostname

import (
	"strings"

	"github.com/musterhq/muster/registry"
)

// serviceDomain follows the name of a service in a host.
const serviceDomain = ".service.muster"

// Service returns the service that a host without a port names by default; see mesh.WithServices.
// Only the host decides. If the registry were asked, calls to other hosts would depend on it, and a
// service named api.example.com would get the calls to that host. The result is in lower case.
func Service(host string) (service string, ok bool) {
	host = registry.FoldName(host)
	if _, service := Split(host); service != "" {
		return service, true
	}
	isOtherHost := strings.ContainsAny(host, ".:") || host == "localhost"
	return host, !isOtherHost && registry.ValidName(host)
}

// Tag returns the tag in a host of the form TAG.NAME.service.muster, or "" for another host.
// As in DNS, a tag can have dots.
func Tag(host string) string {
	tag, _ := Split(host)
	return tag
}

// Split splits [TAG.]NAME.service.muster.
// It returns no service for a host of another form.
func Split(host string) (tag, service string) {
	host = strings.TrimSuffix(host, ".")
	end := len(host) - len(serviceDomain)
	if end <= 0 || !strings.EqualFold(host[end:], serviceDomain) {
		return "", ""
	}
	if dot := strings.LastIndexByte(host[:end], '.'); dot > 0 {
		return host[:dot], host[dot+1 : end]
	}
	return "", host[:end]
}
