package proxy

import (
	"net"
	"net/http"
	"slices"
	"time"

	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/otel/metric/noop"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/client/mesh"
)

const (
	// idleTimeout is how long an idle connection stays open. gunicorn closes its own after 2 s, and
	// Node.js, uvicorn and Apache after 5 s. A request that is sent at that moment is lost. HTTP/2
	// announces a close, so its connections can stay longer.
	idleTimeout      = time.Second
	idleTimeoutHTTP2 = 90 * time.Second
)

// reverseProxy proxies the requests of one version of HTTP. An instance gets the version that the
// caller has used, as it would without the proxy.
type reverseProxy struct {
	proxy     *Proxy
	transport *mesh.Transport
	handler   http.Handler
}

func newReverseProxy(p *Proxy, http2 bool, tracers trace.TracerProvider, options []mesh.Option) (*reverseProxy, error) {
	dialer := &net.Dialer{Timeout: connectTimeout, ControlContext: p.refuseOwnAddress}
	base := &http.Transport{ // It has no proxy, because http_proxy may name this one.
		Protocols:             new(http.Protocols),
		DialContext:           dialHTTP1(dialer),
		DisableCompression:    true,
		MaxIdleConns:          1024,
		MaxIdleConnsPerHost:   128,
		IdleConnTimeout:       idleTimeout,
		ExpectContinueTimeout: time.Second,
	}
	base.Protocols.SetHTTP1(!http2)
	base.Protocols.SetUnencryptedHTTP2(http2)
	if http2 {
		base.DialContext = dialer.DialContext
		base.IdleConnTimeout = idleTimeoutHTTP2
		base.HTTP2 = http2Config(responseWindow)
	}
	transport, err := mesh.New(p.client, append(slices.Clip(options), mesh.WithBase(base))...)
	if err != nil {
		return nil, err
	}
	rp := &reverseProxy{proxy: p, transport: transport}
	rp.handler = traced(tracers, http.HandlerFunc(rp.serve))
	return rp, nil
}

// traced gives each request a server span. Its children are the tries, which the mesh records.
func traced(tracers trace.TracerProvider, h http.Handler) http.Handler {
	if tracers == nil {
		return h
	}
	h = otelhttp.NewHandler(h, "",
		otelhttp.WithTracerProvider(tracers),
		otelhttp.WithMeterProvider(noop.NewMeterProvider()),
		otelhttp.WithPropagators(propagation.TraceContext{}),
		otelhttp.WithSpanNameFormatter(func(_ string, r *http.Request) string { return r.Method + " " + r.Host }))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// otelhttp replaces the body, but net/http must find its own in the original.
		h.ServeHTTP(w, r.WithContext(r.Context()))
	})
}
