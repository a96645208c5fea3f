package mesh

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/lb"
)

// Handler returns a handler that continues the trace of the client, records metrics, and adds the load of the server to
// each response. Clients use the load to choose an instance. It covers only the requests that pass through the handler,
// so wrap the outermost handler of the server. Only the options about telemetry have an effect.
//
// A request is a load until its handler returns, flushes the response or takes over the connection: what follows is a
// stream, and most streams are idle. A request that takes much longer than usual is probably a long poll, and no load
// either.
func Handler(h http.Handler, opts ...Option) http.Handler {
	o := newOptions(opts)
	meter := o.meters.Meter(scope)
	duration, err1 := durationHistogram(meter, "http.server.request.duration", "Duration of HTTP server requests.")
	active, err2 := meter.Int64UpDownCounter("http.server.active_requests", metric.WithUnit("{request}"),
		metric.WithDescription("Number of active HTTP server requests."))
	if err := errors.Join(err1, err2); err != nil {
		otel.Handle(err) // Broken metrics must not stop the server.
	}
	return &handler{next: h, tracer: o.tracers.Tracer(scope), propagator: o.propagator, duration: duration, active: active}
}

type handler struct {
	next       http.Handler
	tracer     trace.Tracer
	propagator propagation.TextMapPropagator
	duration   metric.Float64Histogram
	active     metric.Int64UpDownCounter
	load       serverLoad
}

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	start := time.Now()
	ctx := h.propagator.Extract(r.Context(), propagation.HeaderCarrier(r.Header))
	attrs, name := requestAttributes(r)
	ctx, span := h.tracer.Start(ctx, name, trace.WithSpanKind(trace.SpanKindServer),
		trace.WithTimestamp(start), trace.WithAttributes(attrs...))
	r = r.WithContext(ctx)
	rw := &responseWriter{ResponseWriter: w, load: &h.load}
	longPoll := time.AfterFunc(h.load.begin(), func() { rw.endLoad(true) })
	defer longPoll.Stop()
	h.countActive(r, 1)
	returned := false
	defer func() { // also if the handler panics
		now := time.Now()
		status := rw.status
		if returned && status == 0 {
			status = http.StatusOK
		}
		rw.endLoad(!returned || isFailure(status))
		h.countActive(r, -1)
		h.record(r, span, status, returned, now.Sub(start))
		span.End(trace.WithTimestamp(now))
	}()
	h.next.ServeHTTP(rw, r)
	rw.reportLoad(http.StatusOK)
	returned = true
}

func (h *handler) countActive(r *http.Request, n int64) {
	if ctx := r.Context(); h.active.Enabled(ctx) {
		h.active.Add(ctx, n, metric.WithAttributes(methodAttribute(r.Method), semconv.URLScheme(schemeOf(r))))
	}
}

// record adds the result of a request to its span and to the metrics.
func (h *handler) record(r *http.Request, span trace.Span, status int, returned bool, d time.Duration) {
	failure := ""
	switch {
	case !returned:
		failure = "panic"
	case status >= http.StatusInternalServerError:
		failure = strconv.Itoa(status)
	}
	attrs := appendResult(make([]attribute.KeyValue, 0, 6), status, failure)
	route := ""
	if at := strings.IndexByte(r.Pattern, '/'); at >= 0 { // A pattern can begin with a method and a host.
		route = r.Pattern[at:]
		attrs = append(attrs, semconv.HTTPRoute(route))
	}
	if span.IsRecording() {
		span.SetAttributes(attrs...)
		if route != "" {
			_, method := appendMethod(nil, r.Method)
			span.SetName(method + " " + route)
		}
		if failure != "" {
			span.SetStatus(codes.Error, "")
		}
	}
	if ctx := r.Context(); h.duration.Enabled(ctx) {
		attrs = append(attrs, methodAttribute(r.Method), semconv.URLScheme(schemeOf(r)),
			semconv.NetworkProtocolVersion(protocolVersion(r.ProtoMajor, r.ProtoMinor)))
		h.duration.Record(ctx, d.Seconds(), metric.WithAttributes(attrs...))
	}
}

// requestAttributes returns the attributes and the name of a span at its start.
func requestAttributes(r *http.Request) ([]attribute.KeyValue, string) {
	attrs, name := appendMethod(make([]attribute.KeyValue, 0, 12), r.Method)
	attrs = append(attrs, semconv.URLScheme(schemeOf(r)), semconv.URLPath(r.URL.Path),
		semconv.NetworkProtocolVersion(protocolVersion(r.ProtoMajor, r.ProtoMinor)))
	if r.URL.RawQuery != "" {
		attrs = append(attrs, semconv.URLQuery(redactQuery(r.URL.RawQuery)))
	}
	if host, port := splitHostPort(r.Host); host != "" {
		attrs = append(attrs, semconv.ServerAddress(host))
		if port > 0 {
			attrs = append(attrs, semconv.ServerPort(port))
		}
	}
	if host, port := splitHostPort(r.RemoteAddr); host != "" {
		attrs = append(attrs, semconv.ClientAddress(host), semconv.NetworkPeerAddress(host), semconv.NetworkPeerPort(port))
	}
	if agent := r.UserAgent(); agent != "" {
		attrs = append(attrs, semconv.UserAgentOriginal(agent))
	}
	return attrs, name
}

func schemeOf(r *http.Request) string {
	if r.TLS != nil {
		return "https"
	}
	return "http"
}

// splitHostPort returns port 0 if there is none.
func splitHostPort(s string) (host string, port int) {
	host, p, err := net.SplitHostPort(s)
	if err != nil {
		return strings.Trim(s, "[]"), 0
	}
	port, _ = strconv.Atoi(p)
	return host, port
}

// responseWriter adds the load report to the headers of a response. It implements the optional interfaces that older
// code looks for. [http.ResponseController] finds the others with Unwrap.
type responseWriter struct {
	http.ResponseWriter
	load   *serverLoad
	status int         // 0 until the headers are written
	ended  atomic.Bool // whether the request is no longer a load
}

func (w *responseWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *responseWriter) WriteHeader(status int) {
	if status >= http.StatusOK || status == http.StatusSwitchingProtocols { // Other headers are informational.
		w.reportLoad(status)
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *responseWriter) Write(p []byte) (int, error) {
	w.reportLoad(http.StatusOK)
	return w.ResponseWriter.Write(p)
}

func (w *responseWriter) WriteString(s string) (int, error) {
	w.reportLoad(http.StatusOK)
	return io.WriteString(w.ResponseWriter, s)
}

// ReadFrom allows the server to use sendfile.
func (w *responseWriter) ReadFrom(r io.Reader) (int64, error) {
	w.reportLoad(http.StatusOK)
	return io.Copy(w.ResponseWriter, r)
}

func (w *responseWriter) Flush() { _ = w.FlushError() }

func (w *responseWriter) FlushError() error {
	w.reportLoad(http.StatusOK)
	w.endLoad(isFailure(w.status))
	return http.NewResponseController(w.ResponseWriter).Flush()
}

func (w *responseWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	c, rw, err := http.NewResponseController(w.ResponseWriter).Hijack()
	if err == nil {
		w.endLoad(false)
	}
	return c, rw, err
}

// CloseNotify is deprecated in net/http, but some frameworks panic without it.
func (w *responseWriter) CloseNotify() <-chan bool {
	if n, ok := w.ResponseWriter.(interface{ CloseNotify() <-chan bool }); ok {
		return n.CloseNotify()
	}
	return nil
}

func (w *responseWriter) Push(target string, opts *http.PushOptions) error {
	if p, ok := w.ResponseWriter.(http.Pusher); ok {
		return p.Push(target, opts)
	}
	return http.ErrNotSupported
}

// reportLoad sets the header with the load, unless the headers were written. It replaces a report that the wrapped
// handler has set: a gateway copies the headers of another server, but a report is for one hop.
func (w *responseWriter) reportLoad(status int) {
	if w.status == 0 {
		w.status = status
		w.Header().Set(lb.LoadHeader, w.load.report().String())
	}
}

// endLoad removes the request from the load of the server. Only the first call has an effect.
func (w *responseWriter) endLoad(failed bool) {
	if w.ended.CompareAndSwap(false, true) {
		w.load.end(failed)
	}
}

func isFailure(status int) bool {
	return status >= http.StatusInternalServerError || status == http.StatusTooManyRequests
}
