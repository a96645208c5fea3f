package mesh

import (
	"context"
	"errors"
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

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/client/outcome"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/mtls"
	"github.com/musterhq/muster/registry"
)

const scope = "github.com/musterhq/muster/client/mesh"

// The attributes that OpenTelemetry does not define. Metrics do not name the instance, because
// there can be too many.
const (
	serviceKey = attribute.Key("muster.service")
	stateKey   = attribute.Key("state")
	reasonKey  = attribute.Key("reason")
)

// durationBuckets are in seconds, as recommended by the semantic conventions.
var durationBuckets = []float64{0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10}

// recorder records the spans and metrics of a transport.
// Each try has a span, and so has a call without a try.
//
// The transport of otelhttp does not fit here: it records the values of query parameters, and hides
// CloseWrite of an upgraded connection.
type recorder struct {
	tracer     trace.Tracer
	clientSpan []trace.SpanStartOption
	propagator propagation.TextMapPropagator
	unregister func() error

	duration                       metric.Float64Histogram
	picks, rejected, exhausted     metric.Int64Counter
	ejections, breakerStateChanges metric.Int64Counter
}

func newRecorder(o *options, id *mtls.Identity, services iter.Seq[*service]) (*recorder, error) {
	meter := o.meters.Meter(scope)
	var errs []error
	counter := func(name, unit, description string) metric.Int64Counter {
		c, err := meter.Int64Counter(name, metric.WithUnit(unit), metric.WithDescription(description))
		errs = append(errs, err)
		return c
	}
	t := &recorder{
		tracer: o.tracers.Tracer(scope), propagator: o.propagator,
		clientSpan: []trace.SpanStartOption{trace.WithSpanKind(trace.SpanKindClient)},
		picks: counter("lb.picks", "{pick}",
			"Number of load balancer picks. The error.type attribute is set if the pick failed."),
		rejected: counter("breaker.rejected", "{pick}",
			"Number of times no instance could be selected because all circuit breakers were open."),
		exhausted: counter("retry.budget.exhausted", "{try}",
			"Number of retries and hedged requests denied by the retry budget."),
		ejections:           counter("lb.ejections", "{ejection}", "Number of instances ejected as outliers."),
		breakerStateChanges: counter("breaker.transitions", "{transition}", "Number of circuit breaker state changes."),
	}
	var err error
	t.duration, err = meter.Float64Histogram("http.client.request.duration", metric.WithUnit("s"),
		metric.WithDescription("Duration of HTTP client requests."),
		metric.WithExplicitBucketBoundaries(durationBuckets...))
	errs = append(errs, err)
	gauge, err := meter.Int64ObservableGauge("lb.endpoints", metric.WithUnit("{endpoint}"),
		metric.WithDescription("Number of known instances, by state."))
	errs = append(errs, err)
	renewals, err := meter.Int64ObservableGauge("identity.renewal.failures", metric.WithUnit("{renewal}"),
		metric.WithDescription("Number of consecutive failed certificate renewals."))
	errs = append(errs, err)
	registration, err := meter.RegisterCallback(func(_ context.Context, o metric.Observer) error {
		if id != nil {
			o.ObserveInt64(renewals, int64(id.State().Failures))
		}
		for s := range services {
			counts := map[lb.State]int64{}
			for _, e := range s.balancer.Endpoints() {
				counts[e.State]++
			}
			for state, count := range counts {
				attrs := metric.WithAttributes(serviceKey.String(s.name), stateKey.String(string(state)))
				o.ObserveInt64(gauge, count, attrs)
			}
		}
		return nil
	}, gauge, renewals)
	errs = append(errs, err)
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	t.unregister = registration.Unregister
	return t, nil
}

func (t *recorder) close() { _ = t.unregister() }

func increment(ctx context.Context, c metric.Int64Counter, service string, attrs ...attribute.KeyValue) {
	if c.Enabled(ctx) {
		c.Add(ctx, 1, metric.WithAttributes(append(attrs, serviceKey.String(service))...))
	}
}

// picked records the result of choosing an instance.
func (t *recorder) picked(ctx context.Context, service string, err error) {
	if err == nil {
		increment(ctx, t.picks, service)
		return
	}
	failure := errorType(0, err)
	switch {
	case errors.Is(err, lb.ErrAllTried):
		failure = "all_tried"
	case errors.Is(err, registry.ErrServiceNotFound):
		failure = "service_not_found"
	case errors.Is(err, registry.ErrNoHealthyInstances):
		failure = "no_healthy_instances"
	case errors.Is(err, breaker.ErrOpen):
		failure = "breaker_open"
		increment(ctx, t.rejected, service)
	}
	increment(ctx, t.picks, service, semconv.ErrorTypeKey.String(failure))
}

func (t *recorder) balancerChanged(e lb.Event) {
	ctx, service := context.Background(), e.Service
	switch e.Kind {
	case lb.EventEjected:
		increment(ctx, t.ejections, service, reasonKey.String(e.Reason))
	case lb.EventBreaker:
		increment(ctx, t.breakerStateChanges, service, stateKey.String(e.Reason))
	}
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
	case errors.Is(err, context.Canceled):
		return "canceled"
	case errors.Is(err, context.DeadlineExceeded):
		return "timeout"
	case err != nil:
		return semconv.ErrorType(err).Value.AsString()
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
