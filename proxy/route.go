package proxy

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/musterhq/muster/internal/client/mesh/hostname"
)

// proxyName is the name of the proxy in the headers Via and Proxy-Status.
const proxyName = "muster"

// maxHops limits how often a request may pass a proxy of Muster. Once is no sign of a loop: a
// gateway copies the header Via, and then calls the next service through its proxy.
const maxHops = 10

// route passes a request to the handler for its kind.
func (p *Proxy) route(w http.ResponseWriter, r *http.Request) {
	switch {
	case r.Method == http.MethodConnect:
		p.connect(w, r)
	case p.isForProxy(r):
		p.serveOwnPage(w, r)
	case r.ProtoMajor == 2:
		growStack(0)
		p.http2.handler.ServeHTTP(w, r)
	default:
		p.http1.handler.ServeHTTP(w, r)
	}
}

// isForProxy reports whether a request is addressed to the proxy itself: it has the proxy's port,
// and names no service. With http_proxy, a request has a whole URL, and can also mean that port of
// another machine.
func (p *Proxy) isForProxy(r *http.Request) bool {
	if callerOf(r).fixedHost() != "" {
		return false
	}
	target := url.URL{Host: r.Host}
	hasOwnPort := r.Host == "" || cmp.Or(target.Port(), "80") == strconv.Itoa(p.generalAddress.Port)
	if !hasOwnPort {
		return false
	}
	if _, isService := hostname.Service(target.Hostname()); isService {
		return false
	}
	return !r.URL.IsAbs() || p.isOwnHost(r.Host)
}

func (p *Proxy) serveOwnPage(w http.ResponseWriter, r *http.Request) {
	p.announceStop(w)
	if r.URL.Path == "/metrics" && !callerOf(r).port.isOnNetwork() {
		p.metrics.handler.ServeHTTP(w, r)
		return
	}
	const advice = "set http_proxy and use a URL such as http://payments/, or send 'Host: payments'"
	writeError(w, r, fmt.Errorf("%w: %s", errNoService, advice))
}

// destination returns the service to which a request goes, or "" for another host. It returns an
// error if the proxy must not pass the request on.
func (p *Proxy) destination(ctx context.Context, r *http.Request) (service string, err error) {
	target := url.URL{Host: callerOf(r).hostFor(r)}
	host := target.Hostname()
	hops := 0
	for _, via := range r.Header["Via"] {
		hops += strings.Count(via, " "+proxyName)
	}
	if hops > maxHops {
		return "", fmt.Errorf("%w: check whether an instance of %q is registered with a proxy's address", errLoop, host)
	}
	service, isService := hostname.Service(host)
	if !isService {
		return "", checkOtherHost(r, host)
	}
	if err := p.services.admit(ctx, service); err != nil {
		return "", err
	}
	return service, nil
}

// checkOtherHost returns an error unless a request may go to a host that is no service. Only a client
// with http_proxy on this machine may do that. A request with only a path can be from a load
// balancer, which passes on the Host that a visitor has chosen.
func checkOtherHost(r *http.Request, host string) error {
	// Such a client sends a whole URL or CONNECT, over HTTP/1.
	hasHostInRequestLine := r.ProtoMajor == 1 && r.URL.Host != ""
	switch {
	case callerOf(r).port.isOnNetwork():
		return fmt.Errorf("%w: %q is an external host; "+
			"the proxy forwards to external hosts only when it is listening on loopback",
			errNoService, host)
	case !hasHostInRequestLine:
		return fmt.Errorf("%w: %q is an external host; "+
			"to call it through this proxy, set http_proxy in the calling application's environment; "+
			"to route incoming traffic to a service, use an ingress port", errNoService, host)
	default:
		return nil
	}
}
