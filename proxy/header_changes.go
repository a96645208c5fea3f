package proxy

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"strings"

	"golang.org/x/net/http/httpguts"
)

// newRequest returns the request for an instance or another host.
func (c *call) newRequest(ctx context.Context, host string) *http.Request {
	in, out := c.in, c.in.WithContext(ctx)
	out.URL = new(*in.URL)
	out.URL.Scheme = "http"
	out.URL.Host = host
	out.Host = cmp.Or(in.Host, c.caller.tunnel)
	keepRawPath(out)
	out.Close = false // It is meant for the caller's connection.
	out.Body = nil
	if in.ContentLength != 0 {
		out.Body = callerBody{in.Body, c}
	}

	out.Header = http.Header{"User-Agent": nil} // Otherwise net/http adds one if the caller has sent none.
	copyEndToEnd(out.Header, in.Header)
	if httpguts.HeaderValuesContainsToken(in.Header["Te"], "trailers") {
		out.Header.Set("Te", "trailers")
	}
	if wantsUpgrade(in) {
		out.Header["Connection"] = []string{"Upgrade"}
		out.Header["Upgrade"] = in.Header["Upgrade"]
	}
	if !c.proxy.address.IP.IsLoopback() { // The instance can't see the caller's address otherwise.
		caller, _, _ := net.SplitHostPort(in.RemoteAddr)
		out.Header.Set("X-Forwarded-For", strings.Join(append(in.Header["X-Forwarded-For"], caller), ", "))
	}
	out.Header.Add("Via", strings.TrimPrefix(in.Proto, "HTTP/")+" "+proxyName)
	return out
}

// copyEndToEnd copies all headers except those that are meant for one connection (RFC 9110, section
// 7.6.1) or for a proxy.
func copyEndToEnd(to, from http.Header) {
	listed := from["Connection"]
	for name, values := range from {
		switch name {
		case "Connection", "Keep-Alive", "Te", "Trailer", "Transfer-Encoding", "Upgrade":
		case "Proxy-Connection", "Proxy-Authenticate", "Proxy-Authorization":
		default:
			if !httpguts.HeaderValuesContainsToken(listed, name) {
				to[name] = values
			}
		}
	}
}

// wantsUpgrade reports whether a request asks for an upgrade that the proxy passes on. After one to
// HTTP/2, all later requests of the connection would go to one instance.
func wantsUpgrade(r *http.Request) bool {
	offered := r.Header["Upgrade"]
	return len(offered) > 0 && offered[0] != "h2c" &&
		httpguts.HeaderValuesContainsToken(r.Header["Connection"], "Upgrade")
}

// keepRawPath makes net/http send a path as it has arrived. It would encode one anew that has a
// character such as | or {, and %2F would become a slash.
func keepRawPath(r *http.Request) {
	switch path := r.URL.RawPath; {
	case path == "" || path == r.URL.EscapedPath():
	case strings.HasPrefix(path, "//"): // This would be taken for a host. See [instanceConn.Write].
		r.URL.Opaque = "//" + r.Host + path
	default:
		r.URL.Opaque = path
	}
}
