package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/registry"
)

// proxyName is the name of the proxy in the headers Via and Proxy-Status.
const proxyName = "muster"

// maxHops limits how often a request may pass a proxy of Muster. Once is no sign of a loop: a gateway copies the header Via, and
// then calls the next service through its proxy.
const maxHops = 10

// route passes a request to the handler for its kind.
func (p *Proxy) route(w http.ResponseWriter, r *http.Request) {
	switch {
	case r.Method == http.MethodConnect:
		p.connect(w, r)
	case p.isForProxy(r):
		p.serveOwnPage(w, r)
	case r.ProtoMajor == 2:
		p.http2.handler.ServeHTTP(w, r)
	default:
		p.http1.handler.ServeHTTP(w, r)
	}
}

// isForProxy reports whether a request is addressed to the proxy itself: it has the proxy's port, and names no service.
func (p *Proxy) isForProxy(r *http.Request) bool {
	target := url.URL{Host: r.Host}
	if _, isService := mesh.ServiceOf(target.Hostname()); isService || r.URL.IsAbs() {
		return false
	}
	return r.Host == "" || cmp.Or(target.Port(), "80") == strconv.Itoa(p.address.Port)
}

func (p *Proxy) serveOwnPage(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/metrics" && p.address.IP.IsLoopback() {
		p.metrics.handler.ServeHTTP(w, r)
		return
	}
	writeError(w, r, fmt.Errorf("%w: name one in the header Host, such as 'Host: payments', or set http_proxy", errNoService))
}

// destination returns the service that a host without a port names, or "" for another host. It returns an error if the proxy
// must not call the host.
func (p *Proxy) destination(ctx context.Context, host string, header http.Header) (service string, err error) {
	hops := 0
	for _, via := range header["Via"] {
		hops += strings.Count(via, " "+proxyName)
	}
	if hops > maxHops {
		return "", fmt.Errorf("%w: is the address of a proxy registered as an instance of %q?", errLoop, host)
	}
	service, isService := mesh.ServiceOf(host)
	switch {
	case !isService && p.address.IP.IsLoopback():
		return "", nil
	case !isService:
		return "", fmt.Errorf("%w: %q is another host, and the proxy calls those only if it listens on loopback", errNoService, host)
	}
	if err := p.services.admit(ctx, service); err != nil {
		return "", err
	}
	return service, nil
}

// lookupTimeout limits how long the first call to a service waits for the registry.
const lookupTimeout = 3 * time.Second

// serviceNames are the services that the proxy has called. The mesh keeps a watch, a balancer and metrics for each name, so only
// names that the registry has confirmed may reach it. Otherwise callers could use up memory and watches with made-up names.
type serviceNames struct {
	client   *client.Client
	admitted sync.Map // of names
}

// admit returns an error unless a service exists, or has existed at an earlier call. It is safe for concurrent use.
func (s *serviceNames) admit(ctx context.Context, service string) error {
	if _, ok := s.admitted.Load(service); ok {
		return nil
	}
	if !registry.ValidName(service) {
		return fmt.Errorf("%w: %q is not a valid name", registry.ErrServiceNotFound, service)
	}
	if _, cached := s.client.Age(service); !cached { // It may be in the cache file.
		ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
		defer cancel()
		switch _, err := s.client.DiscoverWith(ctx, service, client.Any()); {
		case errors.Is(err, registry.ErrServiceNotFound):
			return fmt.Errorf("%w: no instance of %s is registered; 'muster services' lists the names", registry.ErrServiceNotFound, service)
		case err != nil:
			return fmt.Errorf("ask the registry for the service %s: %w", service, err)
		}
	}
	s.admitted.Store(strings.Clone(service), nil)
	return nil
}

// keepCached watches a service until ctx ends, so that even its first connection does not need the registry.
func (s *serviceNames) keepCached(ctx context.Context, service string) {
	s.admitted.Store(service, nil)
	for range s.client.Watch(ctx, service) { //nolint:errcheck // The watch only fills the cache, and continues after errors.
	}
}

// cacheAge returns the time since a node last confirmed any cached service. One stream carries all that are in use.
func (s *serviceNames) cacheAge() (newest time.Duration) {
	found := false
	for service := range s.admitted.Range {
		if age, cached := s.client.Age(service.(string)); cached && (!found || age < newest) {
			newest, found = age, true
		}
	}
	return newest
}
