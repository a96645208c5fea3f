package mesh

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/client/mesh/hostname"
	"github.com/musterhq/muster/lb"
)

// Option configures a [Transport] or a [Handler].
type Option func(*options)

type options struct {
	strategy   string
	balancing  []lb.Option
	onChange   func(lb.Event)
	serviceOf  func(*url.URL) (string, bool)
	tryTimeout *time.Duration // nil for that of the policy
	retries    *int           // nil for those of the policy
	budget     Budget
	hedging    *Hedging
	base       *http.Transport
	tracers    trace.TracerProvider
	meters     metric.MeterProvider
	propagator propagation.TextMapPropagator
}

func newOptions(opts []Option) options {
	o := options{strategy: lb.Strategies()[0]}
	for _, opt := range opts {
		opt(&o)
	}
	o.base = cmp.Or(o.base, defaultBase())
	o.tracers = cmp.Or(o.tracers, otel.GetTracerProvider())
	o.meters = cmp.Or(o.meters, otel.GetMeterProvider())
	if o.propagator == nil {
		o.propagator = defaultPropagator{
			propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{}),
		}
	}
	if o.serviceOf == nil {
		o.serviceOf = serviceOfURL
	}
	return o
}

// validate checks the options of this package. Package lb checks its own.
func (o *options) validate() error {
	h := o.hedging
	switch {
	case o.tryTimeout != nil && *o.tryTimeout < 0:
		return fmt.Errorf("%w: WithTryTimeout: %v is negative: use 0 for no limit", ErrInvalid, *o.tryTimeout)
	case h != nil && !h.isValid():
		return fmt.Errorf("%w: WithHedging: %+v: After must be positive, and Max must not be negative", ErrInvalid, *h)
	}
	return nil
}

// WithStrategy sets the load balancing strategy, one of lb.Strategies. The default is "adaptive".
func WithStrategy(name string) Option { return func(o *options) { o.strategy = name } }

// WithBalancer adds options of package lb, for example for filters, zones, ejection or
// another circuit breaker. By default, each instance has a circuit breaker with
// breaker.DefaultConfig. lb.WithOnInstances has no effect.
func WithBalancer(opts ...lb.Option) Option {
	return func(o *options) { o.balancing = append(o.balancing, opts...) }
}

// WithOnChange sets a function that receives the events of the balancer. Do not use lb.WithOnChange
// instead: it would disable the metrics about these events.
func WithOnChange(f func(lb.Event)) Option { return func(o *options) { o.onChange = f } }

// WithServices sets the function that returns the service of a URL.
// If ok is false, the call goes to the base transport.
//
// By default, a service is a host without a dot, such as payments, except for localhost and IP
// addresses; or a host of the form NAME.service.muster. The port has no effect. A service with a
// dot in its name needs this option, because TAG.NAME.service.muster means the instances of NAME
// that have a tag, as in DNS. The tag also applies if the function returns NAME.
func WithServices(serviceOf func(*url.URL) (service string, ok bool)) Option {
	return func(o *options) { o.serviceOf = serviceOf }
}

// WithTryTimeout limits how long each try waits for the response headers. 0 means no limit. The
// default is that of the service's policy, or else 0.
//
// The time counts from the end of the request body. Before that, it limits how long the instance
// may take to accept the connection or more of the body. Only the context of the call limits the
// wait for the caller's own data.
func WithTryTimeout(d time.Duration) Option { return func(o *options) { o.tryTimeout = &d } }

// WithRetries limits how often a call is sent again. The default is once: the request itself may be
// what crashes an instance, and in a chain of services, the retries of each multiply. Tries that were
// not sent do not count. With 0, a call has only one try. The option wins over the policy of a service.
func WithRetries(n int) Option { return func(o *options) { o.retries = new(max(0, n)) } }

// WithBudget limits the retries and hedges of each service.
func WithBudget(b Budget) Option { return func(o *options) { o.budget = b } }

// WithHedging sends slow calls to a second instance, if they may be sent more than once.
func WithHedging(h Hedging) Option { return func(o *options) { o.hedging = &h } }

// WithBase sets the transport for hosts that are not services. The connections to instances have
// its settings too, except for the proxy, and its limits for a host apply to each instance. For an
// https URL, the certificate of an instance must be valid for the host in the URL, unless
// base.TLSClientConfig has a ServerName.
//
// Configure HTTP/2 with base.HTTP2. The settings of a transport of golang.org/x/net/http2 can't be
// copied.
func WithBase(base *http.Transport) Option { return func(o *options) { o.base = base } }

// WithTracerProvider sets the provider for spans.
// The default is the global provider of OpenTelemetry.
func WithTracerProvider(p trace.TracerProvider) Option { return func(o *options) { o.tracers = p } }

// WithMeterProvider sets the provider for metrics.
// The default is the global provider of OpenTelemetry.
func WithMeterProvider(p metric.MeterProvider) Option { return func(o *options) { o.meters = p } }

// WithPropagator sets how trace contexts are passed to servers. The default is the global
// propagator of OpenTelemetry, or W3C trace context and baggage if there is none.
func WithPropagator(p propagation.TextMapPropagator) Option {
	return func(o *options) { o.propagator = p }
}

// callOptions are the options that a context carries for its calls.
type callOptions struct {
	key        string
	zone       string
	filter     string
	tryTimeout *time.Duration // nil for that of the transport
	noRetry    bool
	idempotent bool
	stream     bool
}

type callOptionsKey struct{}

func callOptionsOf(ctx context.Context) callOptions {
	o, _ := ctx.Value(callOptionsKey{}).(callOptions)
	return o
}

func withCallOption(ctx context.Context, set func(*callOptions)) context.Context {
	o := callOptionsOf(ctx)
	set(&o)
	return context.WithValue(ctx, callOptionsKey{}, o)
}

// WithKey returns a context whose calls have a key, for example a user ID. With the strategy
// "rendezvous", calls with the same key go to the same instance. If the policy of the service has a
// split, they go to the same version with any strategy.
func WithKey(ctx context.Context, key string) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.key = key })
}

// WithStream returns a context whose calls wait for events, such as long polls. They are not
// measured, and they are no load for other calls. Server-sent events and upgraded connections need
// no option.
func WithStream(ctx context.Context) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.stream = true })
}

// Retryable returns a context whose calls may be sent more than once, whatever their method.
func Retryable(ctx context.Context) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.idempotent = true })
}

// NoRetry returns a context whose calls have only one try: they are neither retried nor hedged. As
// in net/http, a GET is still sent once more if its connection turns out to be closed.
func NoRetry(ctx context.Context) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.noRetry = true })
}

// TryTimeout returns a context whose calls use d in place of [WithTryTimeout].
// 0 or less means no limit.
func TryTimeout(ctx context.Context, d time.Duration) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.tryTimeout = &d })
}

// WithZone returns a context whose calls and dials prefer a zone, in place of that of
// [lb.WithZone]. To exclude the other zones, use [WithFilter].
func WithZone(ctx context.Context, zone string) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.zone = zone })
}

// WithFilter returns a context whose calls and dials go only to instances that match an expression,
// such as `"canary" in tags`. It replaces the filter of ctx, and applies in addition to
// [lb.WithFilter]. If no healthy instance matches, calls fail with registry.ErrNoHealthyInstances.
// The balancer keeps state for each expression, so use only a few.
func WithFilter(ctx context.Context, expression string) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.filter = expression })
}

// serviceOfURL is the default of [WithServices].
func serviceOfURL(u *url.URL) (service string, ok bool) {
	if !isHTTP(u) {
		return "", false
	}
	return hostname.Service(u.Hostname())
}

func isHTTP(u *url.URL) bool { return u.Scheme == "http" || u.Scheme == "https" }
