package proxy

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/otel/metric/noop"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/client/mesh"
)

const (
	// flushInterval is how long a part of a response with a Content-Length may wait for more. Other responses are flushed immediately.
	flushInterval = 20 * time.Millisecond

	// idleTimeout is how long an idle connection stays open. Node.js, uvicorn and Apache close theirs after 5 s, and a request that
	// is sent at that moment is lost. HTTP/2 announces a close, so its connections can stay longer.
	idleTimeout      = 4 * time.Second
	idleTimeoutHTTP2 = 90 * time.Second
)

// reverseProxy proxies the requests of one version of HTTP. An instance gets the version that the caller has used, as it would
// without the proxy.
type reverseProxy struct {
	proxy     *Proxy
	transport *mesh.Transport
	handler   http.Handler
}

func newReverseProxy(p *Proxy, http2 bool, tracers trace.TracerProvider, options []mesh.Option) (*reverseProxy, error) {
	base := &http.Transport{ // It has no proxy, because http_proxy may name this one.
		Protocols:             new(http.Protocols),
		DialContext:           (&net.Dialer{Timeout: connectTimeout}).DialContext,
		DisableCompression:    true,
		MaxIdleConns:          1024,
		MaxIdleConnsPerHost:   128,
		IdleConnTimeout:       idleTimeout,
		ExpectContinueTimeout: time.Second,
	}
	base.Protocols.SetHTTP1(!http2)
	base.Protocols.SetUnencryptedHTTP2(http2)
	if http2 {
		base.IdleConnTimeout = idleTimeoutHTTP2
	}
	transport, err := mesh.New(p.client, append(slices.Clip(options), mesh.WithBase(base))...)
	if err != nil {
		return nil, err
	}
	rp := &reverseProxy{proxy: p, transport: transport}
	reverse := httputil.ReverseProxy{
		Rewrite: rp.rewrite, Transport: rp, BufferPool: new(bufferPool), FlushInterval: flushInterval,
		ModifyResponse: func(r *http.Response) error { closeIfUnread(r.Request, r.Header); return nil },
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) {
			closeIfUnread(r, w.Header())
			writeError(w, r, err)
		},
		ErrorLog: slog.NewLogLogger(p.log.Handler(), slog.LevelWarn),
	}
	grpc := reverse
	grpc.FlushInterval = 0 // gRPC sends an error as headers that end the stream. A flush would separate the two.
	rp.handler = traced(tracers, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header()["Content-Type"] = nil // Otherwise net/http guesses one if the instance has sent none.
		if isGRPC(r) {
			grpc.ServeHTTP(w, r)
		} else {
			reverse.ServeHTTP(w, r)
		}
	}))
	return rp, nil
}

func isGRPC(r *http.Request) bool {
	return r.ProtoMajor == 2 && strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc")
}

// traced gives each request a server span. Its children are the tries, which the mesh records.
func traced(tracers trace.TracerProvider, h http.Handler) http.Handler {
	if tracers == nil {
		return h
	}
	h = otelhttp.NewHandler(h, "", otelhttp.WithTracerProvider(tracers), otelhttp.WithMeterProvider(noop.NewMeterProvider()),
		otelhttp.WithPropagators(propagation.TraceContext{}),
		otelhttp.WithSpanNameFormatter(func(_ string, r *http.Request) string { return r.Method + " " + r.Host }))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.ServeHTTP(w, r.WithContext(r.Context())) // otelhttp replaces the body, but net/http must find its own in the original.
	})
}

// rewrite prepares the request for the instance. It restores what [httputil.ReverseProxy] removes for the edge of a network: the
// caller may itself be a gateway that has set these headers.
func (rp *reverseProxy) rewrite(r *httputil.ProxyRequest) {
	in, out := r.In, r.Out
	out.URL.Scheme, out.URL.Host, out.URL.RawQuery = cmp.Or(in.URL.Scheme, "http"), in.Host, in.URL.RawQuery
	out.Trailer = in.Trailer // Its values arrive with the end of the body.
	for _, name := range [...]string{"Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto"} {
		if values := in.Header[name]; values != nil {
			out.Header[name] = values
		}
	}
	if !rp.proxy.address.IP.IsLoopback() { // The instance can't see the caller's address otherwise.
		caller, _, _ := net.SplitHostPort(in.RemoteAddr)
		out.Header.Set("X-Forwarded-For", strings.Join(append(in.Header["X-Forwarded-For"], caller), ", "))
	}
	out.Header.Add("Via", strings.TrimPrefix(in.Proto, "HTTP/")+" "+proxyName)
}

// RoundTrip makes the call, and counts it. It returns when the response headers have arrived.
func (rp *reverseProxy) RoundTrip(r *http.Request) (response *http.Response, err error) {
	start := time.Now()
	service, err := rp.proxy.destination(r.Context(), r.URL.Hostname(), r.Header)
	if err == nil {
		response, err = rp.send(service, r)
	}
	var code string
	switch {
	case err == nil:
		code = strconv.Itoa(response.StatusCode)
	case r.Context().Err() != nil:
		code = "canceled"
	default:
		code = strconv.Itoa(classify(err).status)
		rp.proxy.recordError(r.Context(), service, r.URL.Host, err)
	}
	rp.proxy.metrics.requests.WithLabelValues(service, code).Inc()
	rp.proxy.metrics.duration.WithLabelValues(service).Observe(time.Since(start).Seconds())
	return response, err
}

func (rp *reverseProxy) send(service string, r *http.Request) (*http.Response, error) {
	if r.URL.Scheme != "http" {
		return nil, fmt.Errorf("%w: its scheme is %q: use http, or CONNECT for TLS", errUnsupported, r.URL.Scheme)
	}
	if r.URL.Opaque != "" { // It would go to the instance as it is, and could name another host there.
		return nil, fmt.Errorf("%w: its target is neither a path nor a URL with a host", errUnsupported)
	}
	if service != "" { // Each spelling and port would have connections of its own. The header Host stays.
		r.URL.Host = mesh.HostOf(service)
	}
	if err := prepareBody(r); err != nil {
		return nil, err
	}
	response, err := rp.transport.RoundTrip(r)
	if err != nil && service == "" {
		return nil, &hostError{r.URL.Host, err}
	}
	tries := mesh.TriesOf(response)
	if failed, ok := errors.AsType[*mesh.TryError](err); ok {
		tries = failed.Tries
	}
	if tries > 1 {
		rp.proxy.metrics.retries.WithLabelValues(service).Add(float64(tries - 1))
	}
	return response, err
}

// bufferSize is a compromise: a larger buffer needs fewer system calls for a large body, but each open response holds one.
const bufferSize = 48 << 10

// bufferPool holds the buffers for copying response bodies.
type bufferPool struct{ pool sync.Pool }

func (p *bufferPool) Get() []byte {
	if buffer, ok := p.pool.Get().(*[bufferSize]byte); ok {
		return buffer[:]
	}
	return make([]byte, bufferSize)
}

func (p *bufferPool) Put(buffer []byte) { p.pool.Put((*[bufferSize]byte)(buffer)) }
