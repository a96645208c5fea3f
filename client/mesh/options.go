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

	"github.com/musterhq/muster/internal/client/mesh/hostname"
	"github.com/musterhq/muster/internal/client/telemetry"
	"github.com/musterhq/muster/lb"
)

// Option configures a [Transport] or a [Handler].
type Option func(*options)

type options struct {
	strategy   string
	balancing  []lb.Option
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
		o.propagator = telemetry.Propagator{}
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
		return fmt.Errorf("%w: WithTryTimeout: %v is negative; use 0 for no limit", ErrInvalid, *o.tryTimeout)
	case h != nil && !h.isValid():
		return fmt.Errorf("%w: WithHedging: After must be positive and Max must not be negative, got %+v",
			ErrInvalid, *h)
	}
	return nil
}

// WithStrategy sets the load balancing strategy, which must be one of [lb.Strategies]. The default
// is "adaptive".
func WithStrategy(name string) Option { return func(o *options) { o.strategy = name } }

// WithBalancer passes options to the underlying [lb.Balancer], for example to configure filters,
// zones, outlier ejection or circuit breaking, or to receive its events. By default, each instance
// has a circuit breaker configured with breaker.DefaultConfig. [lb.WithOnInstances] has no effect
// here.
func WithBalancer(opts ...lb.Option) Option {
	return func(o *options) { o.balancing = append(o.balancing, opts...) }
}

// WithServices sets the function that maps a URL to a service name. If the function returns false,
// the request is passed to the base transport.
//
// By default, two kinds of hosts are treated as services: NAME.service.muster, and names without
// dots, such as payments. IP addresses and localhost are never services. The port is ignored.
//
// A request to TAG.NAME.service.muster goes only to instances with that tag, as in Muster's DNS
// interface. This also works with a custom function, provided that it maps the URL to NAME.
//
// The default rules cannot address a service whose name contains a dot. Use a custom function for
// such services.
func WithServices(serviceOf func(*url.URL) (service string, ok bool)) Option {
	return func(o *options) { o.serviceOf = serviceOf }
}

// WithTryTimeout sets the per-try timeout, which limits how long each try waits for the response
// headers. Zero means no limit. The default comes from the service's policy; if the policy sets no
// timeout, there is no limit.
//
// The wait for the response headers begins once the request body has been sent. The same timeout
// also applies to each earlier step: connecting to the instance, and writing each part of the body.
// Time spent waiting for the caller to supply the body is limited only by the request context.
func WithTryTimeout(d time.Duration) Option { return func(o *options) { o.tryTimeout = &d } }

// WithRetries sets the maximum number of retries per call, overriding the service's policy. Zero
// disables retries. Retrying a request that was never sent, for example because the connection was
// refused, does not count toward the limit.
//
// If neither this option nor the policy sets a limit, the default is 1. The default is low for two
// reasons: a request that crashed one instance could crash the next, and retries multiply along a
// chain of services.
func WithRetries(n int) Option { return func(o *options) { o.retries = new(max(0, n)) } }

// Budget is a retry budget. It limits retries and hedged requests so that they do not overload a
// service that is already struggling.
//
// The budget is measured over a 10-second window. By default, it allows one retry for every five
// calls, plus one retry per second. For example, a window with 100 calls allows 20 + 10 = 30
// retries.
type Budget struct {
	Share float64 // allowed ratio of retries to calls; defaults to 0.2, and a negative value means 0
	Floor float64 // additional retries allowed per second; defaults to 1, and a negative value means 0
}

// WithBudget sets the retry budget, which limits the retries and hedged requests to each service.
func WithBudget(b Budget) Option { return func(o *options) { o.budget = b } }

// WithHedging enables request hedging. If an instance is slow to respond, the transport sends a
// copy of the request to another instance. Only requests that are safe to repeat are hedged.
func WithHedging(h Hedging) Option { return func(o *options) { o.hedging = &h } }

// WithBase sets the underlying HTTP transport. Requests to hosts that are not Muster services are
// sent directly through base. Connections to service instances use the same settings as base,
// except for Proxy. Per-host limits, such as MaxConnsPerHost, apply to each instance separately.
//
// For https URLs, the instance's certificate must be valid for the host in the URL, unless
// base.TLSClientConfig sets ServerName.
//
// Configure HTTP/2 through base.HTTP2. Settings made through golang.org/x/net/http2 cannot be
// inherited.
func WithBase(base *http.Transport) Option { return func(o *options) { o.base = base } }

// WithTracerProvider sets the provider used to create spans. The default is the global
// OpenTelemetry provider.
func WithTracerProvider(p trace.TracerProvider) Option { return func(o *options) { o.tracers = p } }

// WithMeterProvider sets the provider used to record metrics. The default is the global
// OpenTelemetry provider.
func WithMeterProvider(p metric.MeterProvider) Option { return func(o *options) { o.meters = p } }

// WithPropagator sets how trace context is propagated to servers. The default is the global
// OpenTelemetry propagator, or W3C Trace Context and Baggage if none is configured.
func WithPropagator(p propagation.TextMapPropagator) Option {
	return func(o *options) { o.propagator = p }
}

// callOptions are the options that a context carries for its calls.
type callOptions struct {
	key        string
	zone       string
	filter     string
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

// WithKey returns a copy of ctx that carries an affinity key, such as a user ID. With the
// "rendezvous" strategy, calls with the same key go to the same instance. With any strategy, a
// traffic split sends calls with the same key to the same version.
func WithKey(ctx context.Context, key string) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.key = key })
}

// WithStream returns a copy of ctx that marks calls as long-lived, such as long polls. The load
// balancer does not measure the latency of these calls, and does not count them as load when it
// picks an instance for a short-lived call. There is no need to use WithStream for server-sent
// events or connection upgrades, which are detected automatically.
func WithStream(ctx context.Context) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.stream = true })
}

// Retryable returns a copy of ctx that marks calls as safe to send more than once, regardless of
// their HTTP method.
func Retryable(ctx context.Context) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.idempotent = true })
}

// NoRetry returns a copy of ctx that disables retries and hedging.
//
// As in net/http, a request may still be resent after some connection failures. For example, a GET
// or HEAD request is resent once if the server closes a reused connection without responding.
func NoRetry(ctx context.Context) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.noRetry = true })
}

// WithZone returns a copy of ctx that makes calls and dials prefer the given zone, overriding
// [lb.WithZone]. To exclude other zones entirely, use [WithFilter].
func WithZone(ctx context.Context, zone string) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.zone = zone })
}

// WithFilter returns a copy of ctx that restricts calls and dials to instances that match an
// expression, such as `"canary" in tags`. The expression replaces any filter already in ctx and
// applies in addition to [lb.WithFilter]. If no healthy instance matches, calls fail with
// registry.ErrNoHealthyInstances. The balancer keeps state for each distinct expression, so use
// only a small number of them.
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
