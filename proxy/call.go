package proxy

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/musterhq/muster/client/mesh"
)

// flushInterval is how long a part of a response with a Content-Length may wait for more. Other responses are flushed immediately.
const flushInterval = 20 * time.Millisecond

// errUpgraded tells [httputil.ReverseProxy] that the response was already handled.
var errUpgraded = errors.New("the connection was upgraded")

// call is one request of a caller, with its response. This file passes the two on, and call_end.go passes on how they end.
type call struct {
	*reverseProxy
	caller *callerConn
	w      http.ResponseWriter
	in     *http.Request

	ctx      context.Context // unlike that of the request, it does not end when the caller closes
	cancel   context.CancelCauseFunc
	abandon  func() // see [mesh.WithAbandon]
	delivery delivery

	// Only the goroutine of the handler changes these.
	upload       *streamedBody  // nil unless the request body is streamed
	bodyKept     bool           // whether the request body is in memory
	response     *http.Response // nil unless an instance has responded
	responseBody responseBody
	early        bool // whether the response began before the end of an HTTP/1 request
}

func (rp *reverseProxy) serve(w http.ResponseWriter, r *http.Request) {
	c := &call{reverseProxy: rp, caller: callerOf(r), w: w, in: r}
	c.ctx, c.abandon = mesh.WithAbandon(context.WithoutCancel(r.Context()))
	c.ctx, c.cancel = context.WithCancelCause(c.ctx)
	c.delivery.firstWritten = make(chan struct{})
	defer c.cancel(nil)
	defer context.AfterFunc(r.Context(), c.passOnEndOfCaller)()
	defer c.passOnBrokenResponse()

	reverse := httputil.ReverseProxy{
		Rewrite: c.rewrite, Transport: c, ModifyResponse: c.beginResponse, ErrorHandler: c.fail,
		BufferPool: &rp.buffers, ErrorLog: rp.errorLog,
	}
	if !isGRPC(r.ProtoMajor, r.Header) { // gRPC sends an error as headers that end the stream. A flush would separate the two.
		reverse.FlushInterval = flushInterval
	}
	reverse.ServeHTTP(w, r.WithContext(c.ctx))
	if c.early {
		c.finishUpload()
	}
}

// rewrite prepares the request for the instance. It restores what [httputil.ReverseProxy] removes for the edge of a network: the
// caller may itself be a gateway that has set these headers.
func (c *call) rewrite(r *httputil.ProxyRequest) {
	in, out := r.In, r.Out
	out.Host = cmp.Or(in.Host, c.caller.tunnel)
	out.URL.Scheme, out.URL.Host, out.URL.RawQuery = "http", cmp.Or(c.caller.tunnel, in.Host), in.URL.RawQuery
	keepRawPath(out)
	if out.Body != nil {
		out.Body = callerBody{in.Body, c}
	}
	out.Trailer = in.Trailer // Its values arrive with the end of the body.
	for _, name := range [...]string{"Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto"} {
		if values := in.Header[name]; values != nil {
			out.Header[name] = values
		}
	}
	if !c.proxy.address.IP.IsLoopback() { // The instance can't see the caller's address otherwise.
		caller, _, _ := net.SplitHostPort(in.RemoteAddr)
		out.Header.Set("X-Forwarded-For", strings.Join(append(in.Header["X-Forwarded-For"], caller), ", "))
	}
	if !wantsUpgrade(in) {
		delete(out.Header, "Upgrade")
		delete(out.Header, "Connection")
	}
	out.Header.Add("Via", strings.TrimPrefix(in.Proto, "HTTP/")+" "+proxyName)
}

// wantsUpgrade reports whether a request asks for an upgrade that the proxy passes on. After one to HTTP/2, all later requests of the
// connection would go to one instance.
func wantsUpgrade(r *http.Request) bool {
	offered := r.Header["Upgrade"]
	return offered != nil && offered[0] != "h2c"
}

// keepRawPath makes net/http send a path as it has arrived. It would encode one anew that has a character such as | or {, and %2F
// would become a slash.
func keepRawPath(r *http.Request) {
	switch path := r.URL.RawPath; {
	case path == "" || path == r.URL.EscapedPath():
	case strings.HasPrefix(path, "//"): // This would be taken for a host. See [instanceConn.Write].
		r.URL.Opaque = "//" + r.Host + path
	default:
		r.URL.Opaque = path
	}
}

// RoundTrip makes the call, and counts it. It returns when the response headers have arrived.
func (c *call) RoundTrip(r *http.Request) (response *http.Response, err error) {
	start := time.Now()
	service, err := c.proxy.destination(c.ctx, r.URL.Hostname(), r.Header)
	if err == nil {
		response, err = c.send(service, r)
	}
	var code string
	switch {
	case err == nil:
		code = strconv.Itoa(response.StatusCode)
	case c.ctx.Err() != nil || c.delivery.halfClosed.Load() || errors.Is(err, errRequestBody) && c.in.Context().Err() != nil:
		code = "canceled"
	default:
		code = strconv.Itoa(classify(err).status)
		c.proxy.recordError(c.ctx, service, r.URL.Host, err)
	}
	c.proxy.metrics.requests.WithLabelValues(service, code).Inc()
	c.proxy.metrics.duration.WithLabelValues(service).Observe(time.Since(start).Seconds())
	return response, err
}

func (c *call) send(service string, r *http.Request) (*http.Response, error) {
	if scheme := c.in.URL.Scheme; scheme != "" && scheme != "http" && scheme != "ws" {
		return nil, fmt.Errorf("%w: its scheme is %q: use http or ws, or CONNECT for TLS", errUnsupported, scheme)
	}
	if c.in.URL.Opaque != "" { // It would go to the instance as it is, and could name another host there.
		return nil, fmt.Errorf("%w: its target is neither a path nor a URL with a host", errUnsupported)
	}
	if service != "" { // Each spelling and port would have connections of its own. The header Host stays.
		if r.URL.Host = r.URL.Hostname(); mesh.TagOf(r.URL.Host) == "" {
			r.URL.Host = mesh.HostOf(service)
		}
	}
	if err := prepareBody(r); err != nil {
		return nil, err
	}
	c.upload, _ = r.Body.(*streamedBody)
	c.bodyKept = c.upload == nil
	response, err := c.deliver(withDestination(r.Context(), service), r)
	if err != nil && service == "" {
		return nil, &hostError{r.URL.Host, err}
	}
	tries := mesh.TriesOf(response)
	if failed, ok := errors.AsType[*mesh.TryError](err); ok {
		tries = failed.Tries
	}
	if tries > 1 {
		c.proxy.metrics.retries.WithLabelValues(service).Add(float64(tries - 1))
	}
	return response, err
}

// beginResponse prepares the response of an instance for the caller.
func (c *call) beginResponse(r *http.Response) error {
	if r.StatusCode == http.StatusSwitchingProtocols {
		return c.upgrade(r)
	}
	for _, name := range [...]string{"Content-Type", "Content-Length", "Date"} {
		c.w.Header()[name] = nil // Otherwise net/http adds it if the instance has sent none.
	}
	c.closeIfEarly()
	c.response, c.responseBody = r, responseBody{ReadCloser: r.Body}
	r.Body = &c.responseBody
	if isGRPC(r.ProtoMajor, r.Header) {
		r.Body = &grpcBody{ReadCloser: r.Body, response: r}
	}
	return nil
}

// upgrade passes on a response with status 101, and then the connection, like a tunnel. [httputil.ReverseProxy] would lose what
// the caller has sent ahead, and hide a reset.
func (c *call) upgrade(r *http.Response) error {
	instance, ok := r.Body.(duplexConn)
	offered := r.Request.Header["Upgrade"]
	if !ok || !httpguts.HeaderValuesContainsToken(offered, r.Header.Get("Upgrade")) || c.isUploading() {
		return &hostError{r.Request.URL.Host, fmt.Errorf("unexpected switch to the protocol %q", r.Header.Get("Upgrade"))}
	}
	caller, err := hijack(c.w)
	if err != nil {
		return err
	}
	head := bytes.NewBufferString("HTTP/1.1 " + r.Status + "\r\n")
	_ = r.Header.Write(head)
	head.WriteString("\r\n")
	_, _ = head.WriteTo(caller) // The next read has the error too.
	if err := join(c.proxy.lifetime, caller, instance, c.progress); err != nil {
		caller.reset()
	}
	_ = caller.Close()
	return errUpgraded
}

// fail responds with an error of the proxy.
func (c *call) fail(w http.ResponseWriter, r *http.Request, err error) {
	if !errors.Is(err, errUpgraded) {
		c.closeIfEarly()
		writeError(w, r, err)
	}
}
