package mesh

import (
	"context"
	"errors"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// scope is the instrumentation scope of this package.
const scope = "github.com/musterhq/muster/client/mesh"

// The attributes that OpenTelemetry does not define. The instance is not one of them, because its values would be too
// many.
const (
	serviceKey = attribute.Key("muster.service")
	stateKey   = attribute.Key("state")
	reasonKey  = attribute.Key("reason")
)

// durationBuckets are in seconds, as recommended by the semantic conventions.
var durationBuckets = []float64{0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10}

// telemetry records the spans and metrics of a transport. Each try has a span; the call itself has none.
type telemetry struct {
	tracer     trace.Tracer
	propagator propagation.TextMapPropagator
	onChange   func(lb.Event)
	unregister func() error

	duration                               metric.Float64Histogram
	picks, rejected, exhausted, throttles  metric.Int64Counter
	ejections, panics, breakerStateChanges metric.Int64Counter
}

func newTelemetry(o *options, services iter.Seq[*service]) (*telemetry, error) {
	meter := o.meters.Meter(scope)
	var errs []error
	counter := func(name, unit, description string) metric.Int64Counter {
		c, err := meter.Int64Counter(name, metric.WithUnit(unit), metric.WithDescription(description))
		errs = append(errs, err)
		return c
	}
	t := &telemetry{
		tracer: o.tracers.Tracer(scope), propagator: o.propagator, onChange: o.onChange,
		picks:               counter("lb.picks", "{pick}", "Choices of an instance; failed ones have an error.type."),
		rejected:            counter("breaker.rejected", "{pick}", "Attempts that found only open circuit breakers."),
		exhausted:           counter("retry.budget.exhausted", "{try}", "Retries and hedges that the budget did not allow."),
		throttles:           counter("throttle.rejected", "{try}", "Tries not sent because of too many rejections."),
		ejections:           counter("lb.ejections", "{ejection}", "Instances ejected as outliers."),
		panics:              counter("lb.panic", "{panic}", "Times that ejections began to be ignored."),
		breakerStateChanges: counter("breaker.transitions", "{transition}", "New states of circuit breakers."),
	}
	var err error
	t.duration, err = durationHistogram(meter, "http.client.request.duration", "Duration of HTTP client requests.")
	errs = append(errs, err)
	gauge, err := meter.Int64ObservableGauge("lb.endpoints", metric.WithUnit("{endpoint}"),
		metric.WithDescription("Known instances by state."))
	errs = append(errs, err)
	registration, err := meter.RegisterCallback(func(_ context.Context, o metric.Observer) error {
		for s := range services {
			counts := map[lb.State]int64{}
			for _, e := range s.balancer.Endpoints() {
				counts[e.State]++
			}
			for state, count := range counts {
				o.ObserveInt64(gauge, count, metric.WithAttributes(serviceKey.String(s.name), stateKey.String(string(state))))
			}
		}
		return nil
	}, gauge)
	errs = append(errs, err)
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	t.unregister = registration.Unregister
	return t, nil
}

func (t *telemetry) close() { _ = t.unregister() }

func increment(ctx context.Context, c metric.Int64Counter, service string, attrs ...attribute.KeyValue) {
	if c.Enabled(ctx) {
		c.Add(ctx, 1, metric.WithAttributes(append(attrs, serviceKey.String(service))...))
	}
}

// picked records an attempt to choose an instance.
func (t *telemetry) picked(ctx context.Context, service string, err error) {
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

func (t *telemetry) balancerChanged(e lb.Event) {
	ctx, service := context.Background(), e.Service
	switch e.Kind {
	case lb.EventEjected:
		increment(ctx, t.ejections, service, reasonKey.String(e.Reason))
	case lb.EventPanicBegan:
		increment(ctx, t.panics, service)
	case lb.EventBreaker:
		increment(ctx, t.breakerStateChanges, service, stateKey.String(e.Reason))
	}
	if t.onChange != nil {
		t.onChange(e)
	}
}

// inject adds the trace context to the headers of a request.
func (t *telemetry) inject(ctx context.Context, r *http.Request) {
	if r.Header == nil {
		r.Header = http.Header{}
	}
	t.propagator.Inject(ctx, propagation.HeaderCarrier(r.Header))
}

// startSpan sets the attributes at the start, so that samplers can use them.
func (t *telemetry) startSpan(ctx context.Context, try *try) context.Context {
	r, i := try.call.req, try.picked.Instance()
	attrs := make([]attribute.KeyValue, 0, 8)
	attrs = append(attrs, semconv.ServerAddress(try.call.service.name), semconv.ServerPort(portOf(r.URL)),
		semconv.URLFull(redactURL(r.URL)), semconv.NetworkPeerAddress(i.Address), semconv.NetworkPeerPort(i.Port))
	attrs, name := appendMethod(attrs, r.Method)
	if try.call.tries > 0 {
		attrs = append(attrs, semconv.HTTPRequestResendCount(try.call.tries))
	}
	try.start = time.Now()
	ctx, try.span = t.tracer.Start(ctx, name, trace.WithSpanKind(trace.SpanKindClient),
		trace.WithTimestamp(try.start), trace.WithAttributes(attrs...))
	return ctx
}

// endSpan ends the span of a try and records its duration.
func (t *telemetry) endSpan(try *try, err error) {
	now := time.Now()
	failure := errorType(try.status, err)
	if ctx := trace.ContextWithSpan(try.call.ctx, try.span); t.duration.Enabled(ctx) {
		attrs := make([]attribute.KeyValue, 0, 6)
		attrs = append(attrs, methodAttribute(try.request.Method),
			semconv.ServerAddress(try.call.service.name), semconv.ServerPort(portOf(try.request.URL)))
		attrs = appendResult(attrs, try.status, failure)
		if try.status != 0 {
			attrs = append(attrs, semconv.NetworkProtocolVersion(try.protocol))
		}
		t.duration.Record(ctx, now.Sub(try.start).Seconds(), metric.WithAttributes(attrs...))
	}
	if try.span.IsRecording() {
		try.span.SetAttributes(appendResult(nil, try.status, failure)...)
		if try.status != 0 {
			try.span.SetAttributes(semconv.NetworkProtocolVersion(try.protocol))
		}
		switch {
		case try.lost.Load():
			try.span.AddEvent(errHedgeLost.Error())
		case failure != "" && err != nil:
			try.span.SetStatus(codes.Error, err.Error())
		case failure != "":
			try.span.SetStatus(codes.Error, "")
		}
	}
	try.span.End(trace.WithTimestamp(now))
}

// errorType returns the attribute error.type of a failed request, which has a limited number of values. It returns an
// empty string if the request did not fail or lost against another try.
func errorType(status int, err error) string {
	switch {
	case errors.Is(err, errHedgeLost):
		return ""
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

// The functions below are shared with [Handler].

func durationHistogram(meter metric.Meter, name, description string) (metric.Float64Histogram, error) {
	return meter.Float64Histogram(name, metric.WithUnit("s"), metric.WithDescription(description),
		metric.WithExplicitBucketBoundaries(durationBuckets...))
}

func appendResult(attrs []attribute.KeyValue, status int, failure string) []attribute.KeyValue {
	if status != 0 {
		attrs = append(attrs, semconv.HTTPResponseStatusCode(status))
	}
	if failure != "" {
		attrs = append(attrs, semconv.ErrorTypeKey.String(failure))
	}
	return attrs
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

// appendMethod adds the attributes of a method and returns the name of the span.
func appendMethod(attrs []attribute.KeyValue, method string) (_ []attribute.KeyValue, spanName string) {
	a := methodAttribute(method)
	if a == semconv.HTTPRequestMethodOther {
		return append(attrs, a, semconv.HTTPRequestMethodOriginal(method)), "HTTP"
	}
	return append(attrs, a), a.Value.AsString()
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

func protocolVersion(major, minor int) string {
	if major >= 2 {
		return strconv.Itoa(major)
	}
	return strconv.Itoa(major) + "." + strconv.Itoa(minor)
}

const redacted = "REDACTED"

// redactURL returns a URL without credentials.
func redactURL(u *url.URL) string {
	query := redactQuery(u.RawQuery)
	if u.User == nil && query == u.RawQuery {
		return u.String()
	}
	c := *u
	c.RawQuery = query
	if c.User != nil {
		c.User = url.UserPassword(redacted, redacted)
	}
	return c.String()
}

// redactQuery replaces the values that are credentials or signatures according to the semantic conventions.
func redactQuery(query string) string {
	parameters := strings.Split(query, "&")
	for n, p := range parameters {
		if key, _, ok := strings.Cut(p, "="); ok && isSecret(key) {
			parameters[n] = key + "=" + redacted
		}
	}
	return strings.Join(parameters, "&")
}

func isSecret(key string) bool {
	if plain, err := url.QueryUnescape(key); err == nil {
		key = plain
	}
	switch key {
	case "X-Amz-Signature", "X-Amz-Credential", "X-Amz-Security-Token", "X-Goog-Signature", "X-Goog-Credential", "sig",
		"AWSAccessKeyId", "Signature":
		return true
	}
	return false
}
