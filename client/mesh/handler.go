package mesh

import (
	"net/http"
	"strings"

	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"
)

// Handler returns a handler that continues the trace of the client and records metrics with otelhttp. Only the options about telemetry
// have an effect.
func Handler(h http.Handler, opts ...Option) http.Handler {
	o := newOptions(opts)
	described := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer describe(trace.SpanFromContext(r.Context()), r, o.visibleQuery)
		h.ServeHTTP(w, r)
	})
	traced := otelhttp.NewHandler(described, "",
		otelhttp.WithTracerProvider(o.tracers), otelhttp.WithMeterProvider(o.meters), otelhttp.WithPropagators(o.propagator))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// otelhttp replaces the body. net/http must find its own there, or it waits for a body that it never asked for with
		// 100 Continue. It must find the form, too, to remove its files.
		c := r.WithContext(r.Context())
		defer func() { r.MultipartForm = c.MultipartForm }()
		traced.ServeHTTP(w, c)
	})
}

// describe adds what otelhttp leaves out of a span. The route is known only after the request.
func describe(span trace.Span, r *http.Request, visibleQuery []string) {
	if !span.IsRecording() {
		return
	}
	if r.URL.RawQuery != "" {
		span.SetAttributes(semconv.URLQuery(redactQuery(r.URL.RawQuery, visibleQuery)))
	}
	if at := strings.IndexByte(r.Pattern, '/'); at >= 0 { // A pattern can begin with a method and a host.
		span.SetAttributes(semconv.HTTPRoute(r.Pattern[at:]))
	}
}
