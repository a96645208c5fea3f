package proxy

import (
	"context"
	"net"
	"net/http"
	"slices"
	"time"

	"go.opentelemetry.io/otel/metric/noop"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/internal/client/mesh/pool"
)

// The limits for the idle connections to an instance.
const (
	idleTimeout  = 90 * time.Second
	maxIdleConns = 128
)

// reverseProxy proxies the requests of one version of HTTP. An instance gets the version that the
// caller has used, as it would without the proxy.
type reverseProxy struct {
	proxy     *Proxy
	transport *mesh.Transport
	newConn   newConnFunc
	handler   http.Handler
}

// newConnFunc speaks HTTP on a new connection to an instance.
type newConnFunc = func(context.Context, net.Conn) (pool.Conn, error)

func newReverseProxy(p *Proxy, http2 bool, tracers trace.TracerProvider, options []mesh.Option) (*reverseProxy, error) {
	base := &http.Transport{ // It has no proxy, because http_proxy may name this one.
		DialContext:         p.newDialer().DialContext,
		MaxIdleConnsPerHost: maxIdleConns,
		IdleConnTimeout:     idleTimeout,
	}
	rp := &reverseProxy{proxy: p}
	if http2 {
		base.Protocols = new(http.Protocols)
		base.Protocols.SetUnencryptedHTTP2(true)
		base.HTTP2 = http2Config(responseWindow)
		base.DisableCompression = true
		base.ExpectContinueTimeout = continueTimeout
		rp.newConn = http2ConnsWith(base)
	} else {
		rp.newConn = func(_ context.Context, conn net.Conn) (pool.Conn, error) { return newInstanceConn(conn), nil }
		base.RegisterProtocol("http", p.otherHosts)
	}
	transport, err := mesh.New(p.client, append(slices.Clip(options), mesh.WithBase(base))...)
	if err != nil {
		return nil, err
	}
	rp.transport = transport
	rp.handler = traced(tracers, http.HandlerFunc(rp.serve))
	return rp, nil
}

// traced gives each request a server span. Its children are the tries, which the mesh records.
func traced(tracers trace.TracerProvider, h http.Handler) http.Handler {
	if tracers == nil {
		return h
	}
	named := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		trace.SpanFromContext(r.Context()).SetName(r.Method + " " + callerOf(r).hostFor(r))
		h.ServeHTTP(w, r)
	})
	return mesh.Handler(named,
		mesh.WithTracerProvider(tracers),
		mesh.WithMeterProvider(noop.NewMeterProvider()),
		mesh.WithPropagator(propagation.TraceContext{}))
}
