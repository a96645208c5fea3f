package probe

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

const maxRedirects = 5

var defaultPorts = map[string]string{"http": "80", "https": "443"}

// followRedirects sends the request of an HTTP check, and follows the redirects that the check may
// follow. It returns the last response.
func (p *Prober) followRedirects(ctx context.Context, t *Target, header http.Header) (*http.Response, error) {
	to, err := t.url(t.Check.Path)
	if err != nil {
		return nil, err
	}

	mayFollow := !t.DisableRedirects && !isRedirect(t.Check.ExpectStatus)
	method := t.Check.Method
	for redirects := 0; ; redirects++ {
		response, err := p.roundTrip(ctx, t, method, to, header.Clone(), nil)
		if err != nil {
			return response, err
		}
		if !mayFollow || redirects == maxRedirects {
			return response, nil
		}

		switch response.StatusCode {
		case http.StatusMovedPermanently, http.StatusFound, http.StatusSeeOther:
			if method != http.MethodHead {
				method = http.MethodGet
			}
		case http.StatusTemporaryRedirect, http.StatusPermanentRedirect:
			// These redirects keep the method.
		default:
			return response, nil
		}

		location := strings.ReplaceAll(response.Header.Get("Location"), " ", "%20")
		next, err := to.Parse(location)
		valid := err == nil && location != ""
		if !valid || !p.staysAtTarget(ctx, t, to, next) {
			return response, nil // The status of the redirect fails the check.
		}
		discardBody(response)
		to = next
	}
}

// staysAtTarget reports whether a redirect leads to the address and port of the check. Servers
// build the location from the Host header, so the name and the port in that header count as the
// target too.
func (p *Prober) staysAtTarget(ctx context.Context, t *Target, from, to *url.URL) bool {
	port := cmp.Or(to.Port(), defaultPorts[to.Scheme])
	sameName := strings.EqualFold(to.Hostname(), from.Hostname())
	switch {
	case to.Scheme != from.Scheme:
		return false
	case port == t.port():
		return sameName || SameMachine(ctx, p.config.Resolver, to.Hostname(), t.Address)
	default:
		return sameName && port == cmp.Or(from.Port(), defaultPorts[from.Scheme])
	}
}

// SameMachine reports whether two host names or IP addresses resolve to a common address. It is
// false if a name does not resolve before ctx ends. A nil resolver means [net.DefaultResolver].
func SameMachine(ctx context.Context, resolver *net.Resolver, a, b string) bool {
	first, _ := resolver.LookupIP(ctx, "ip", a)
	second, _ := resolver.LookupIP(ctx, "ip", b)
	return slices.ContainsFunc(first, func(ip net.IP) bool { return slices.ContainsFunc(second, ip.Equal) })
}
