package mesh

import (
	"context"
	"iter"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/internal/client/outcome"
	"github.com/musterhq/muster/internal/client/telemetry"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/mtls"
)

// durationBuckets are in seconds, as recommended by the semantic conventions.
var durationBuckets = []float64{0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10}

// recorder records the spans and metrics of a transport.
// Each try has a span, and so has a call without a try.
//
// The transport of otelhttp does not fit here: it records the values of query parameters, and hides
// CloseWrite of an upgraded connection.
type recorder struct {
	*telemetry.BalancerMetrics
	tracer     trace.Tracer
	clientSpan []trace.SpanStartOption
	propagator propagation.TextMapPropagator
	duration   metric.Float64Histogram
}

func newRecorder(o *options, id *mtls.Identity, services iter.Seq2[string, *lb.Service]) (*recorder, error) {
	duration, err := o.meters.Meter(telemetry.Scope).Float64Histogram("http.client.request.duration",
		metric.WithUnit("s"),
		metric.WithDescription("Duration of HTTP client requests."),
		metric.WithExplicitBucketBoundaries(durationBuckets...))
	if err != nil {
		return nil, err
	}
	metrics, err := telemetry.NewBalancerMetrics(o.meters, id, services)
	if err != nil {
		return nil, err
	}
	return &recorder{
		BalancerMetrics: metrics,
		tracer:          o.tracers.Tracer(telemetry.Scope),
		clientSpan:      []trace.SpanStartOption{trace.WithSpanKind(trace.SpanKindClient)},
		propagator:      o.propagator,
		duration:        duration,
	}, nil
}

// addTraceHeaders adds the trace context to a shallow copy of a request.
func (t *recorder) addTraceHeaders(r *http.Request) {
	t.propagator.Inject(r.Context(), (*headerCopier)(r))
}

// headerCopier copies the headers of a request when a propagator sets one.
// Without tracing, none does.
type headerCopier http.Request

func (c *headerCopier) Get(key string) string { return c.Header.Get(key) }
func (c *headerCopier) Keys() []string        { return propagation.HeaderCarrier(c.Header).Keys() }

func (c *headerCopier) Set(key, value string) {
	if c.Header = maps.Clone(c.Header); c.Header != nil {
		c.Header.Set(key, value)
	}
}

// startSpan starts a client span. It computes the attributes only if the span is recorded.
func (t *recorder) startSpan(ctx context.Context, r *http.Request, server string) (context.Context, trace.Span) {
	method := methodAttribute(r.Method)
	ctx, span := t.tracer.Start(ctx, method.Value.AsString(), t.clientSpan...)
	if span.IsRecording() {
		span.SetAttributes(method, semconv.ServerAddress(server), semconv.ServerPort(portOf(r.URL)),
			semconv.URLFull(redactURL(r.URL)))
		if method == semconv.HTTPRequestMethodOther {
			span.SetName("HTTP")
			span.SetAttributes(semconv.HTTPRequestMethodOriginal(r.Method))
		}
	}
	return ctx, span
}

// startTry starts the span of a try.
func (t *recorder) startTry(ctx context.Context, try *try) context.Context {
	ctx, try.span = t.startSpan(ctx, try.call.req, try.call.service.name)
	if i := try.picked.Instance(); try.span.IsRecording() {
		try.span.SetAttributes(semconv.NetworkPeerAddress(i.Address), semconv.NetworkPeerPort(i.Port))
		if try.number > 0 {
			try.span.SetAttributes(semconv.HTTPRequestResendCount(try.number))
		}
	}
	return ctx
}

// endTry ends the span of a try and records its duration; see [try.end].
func (t *recorder) endTry(try *try, last outcome.Outcome) {
	failure := errorTypeOfTry(try, last)
	if t.duration.Enabled(try.ctx) {
		r := try.call.req
		attrs := append(resultAttributes(try.response, failure),
			methodAttribute(r.Method), semconv.ServerAddress(try.call.service.name), semconv.ServerPort(portOf(r.URL)))
		t.duration.Record(try.ctx, time.Since(try.start).Seconds(), metric.WithAttributes(attrs...))
	}
	if last.Cause == outcome.Lost {
		try.span.AddEvent(errLostRace.Error())
	}
	endSpan(try.span, try.response, last.Err, failure)
}

// errorTypeOfTry returns the attribute error.type, or "" if the try did not fail.
func errorTypeOfTry(try *try, last outcome.Outcome) string {
	if try.response != nil && try.response.StatusCode >= http.StatusBadRequest {
		return strconv.Itoa(try.response.StatusCode) // as the semantic conventions say
	}
	if last.Cause == outcome.Success {
		last = try.outcome // The headers can have a status of gRPC.
	}
	switch {
	case last.Cause == outcome.Success, last.Cause == outcome.Lost:
		return ""
	case last.IsTimeout():
		return string(outcome.Timeout)
	default:
		return string(last.Cause)
	}
}

// endSpan ends a span. failure is its error.type, or empty. A response can have an error, too: that
// of its body.
func endSpan(span trace.Span, response *http.Response, err error, failure string) {
	defer span.End()
	if !span.IsRecording() {
		return
	}
	span.SetAttributes(resultAttributes(response, failure)...)
	switch {
	case failure == "":
	case err != nil:
		span.SetStatus(codes.Error, err.Error())
	default:
		span.SetStatus(codes.Error, "")
	}
}

func resultAttributes(r *http.Response, failure string) (attrs []attribute.KeyValue) {
	if r != nil {
		version := strings.TrimPrefix(r.Proto, "HTTP/")
		if r.ProtoMajor >= 2 {
			version = strconv.Itoa(r.ProtoMajor)
		}
		attrs = append(attrs, semconv.HTTPResponseStatusCode(r.StatusCode), semconv.NetworkProtocolVersion(version))
	}
	if failure != "" {
		attrs = append(attrs, semconv.ErrorTypeKey.String(failure))
	}
	return attrs
}

// errorType returns the attribute error.type of a request without a try, or "" if it did not fail.
func errorType(status int, err error) string {
	switch {
	case err != nil:
		return telemetry.ErrorType(err)
	case status >= http.StatusBadRequest:
		return strconv.Itoa(status)
	default:
		return ""
	}
}

// methodAttribute returns "_OTHER" for methods that the semantic conventions do not list.
func methodAttribute(method string) attribute.KeyValue {
	switch method {
	case "":
		method = http.MethodGet
	case http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete,
		http.MethodConnect, http.MethodOptions, http.MethodTrace, "QUERY":
	default:
		return semconv.HTTPRequestMethodOther
	}
	return semconv.HTTPRequestMethodKey.String(method)
}

func portOf(u *url.URL) int {
	if port, err := strconv.Atoi(u.Port()); err == nil {
		return port
	}
	if u.Scheme == "https" {
		return 443
	}
	return 80
}

const redacted = "REDACTED"

// redactURL returns a URL without credentials, fragment, and the values of query parameters.
func redactURL(u *url.URL) string {
	c := *u
	c.RawQuery = redactQuery(u.RawQuery)
	c.Fragment = ""
	if c.User != nil {
		c.User = url.UserPassword(redacted, redacted)
	}
	return c.String()
}

func redactQuery(query string) string {
	if query == "" {
		return ""
	}
	parameters := strings.Split(query, "&")
	for n, p := range parameters {
		if name, _, ok := strings.Cut(p, "="); ok {
			parameters[n] = name + "=" + redacted
		}
	}
	return strings.Join(parameters, "&")
}

// Handler wraps h in a handler that continues the caller's trace and records metrics using
// otelhttp. The values of query parameters are redacted in the span. Options that are unrelated to
// telemetry are ignored.
func Handler(h http.Handler, opts ...Option) http.Handler {
	o := newOptions(opts)
	described := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		span := trace.SpanFromContext(r.Context())
		if span.IsRecording() {
			// otelhttp has recorded the query, but it redacts only a few well-known parameters. The
			// attribute is replaced before h runs, because h may change the URL or end the span.
			if r.URL.RawQuery != "" {
				span.SetAttributes(semconv.URLQuery(redactQuery(r.URL.RawQuery)))
			}
			defer recordRoute(span, r)
		}
		h.ServeHTTP(w, r)
	})
	traced := otelhttp.NewHandler(described, "",
		otelhttp.WithTracerProvider(o.tracers),
		otelhttp.WithMeterProvider(o.meters),
		otelhttp.WithPropagators(o.propagator))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// otelhttp replaces the body. net/http must find its own there, or it waits for a body that
		// it never asked for with 100 Continue. It must find the form, too, to remove its files.
		c := r.WithContext(r.Context())
		defer func() { r.MultipartForm = c.MultipartForm }()
		traced.ServeHTTP(w, c)
	})
}

// recordRoute adds the route to a server span. It is known only after the request has been handled.
func recordRoute(span trace.Span, r *http.Request) {
	if at := strings.IndexByte(r.Pattern, '/'); at >= 0 { // A pattern can begin with a method and a host.
		span.SetAttributes(semconv.HTTPRoute(r.Pattern[at:]))
	}
}
