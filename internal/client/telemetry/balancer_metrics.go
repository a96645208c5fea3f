package telemetry

import (
	"context"
	"errors"
	"iter"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/mtls"
	"github.com/musterhq/muster/registry"
)

// Scope is the instrumentation scope. gRPC uses that of package mesh too, so that each metric of a
// service is one time series.
const Scope = "github.com/musterhq/muster/client/mesh"

// The attributes that OpenTelemetry does not define. Metrics do not name the instance, because
// there can be too many.
const (
	serviceKey = attribute.Key("muster.service")
	stateKey   = attribute.Key("state")
	reasonKey  = attribute.Key("reason")
)

// BalancerMetrics records the metrics of one balancer, of its circuit breakers and of its retry
// budgets. It is safe for concurrent use.
type BalancerMetrics struct {
	provider     metric.MeterProvider
	services     iter.Seq2[string, *lb.Service]
	registration metric.Registration

	picks, rejected, exhausted     metric.Int64Counter
	ejections, breakerStateChanges metric.Int64Counter
}

// NewBalancerMetrics returns the metrics of a balancer. services yields the services that are in
// use, and id can be nil. The caller must call [BalancerMetrics.Close], unless there is an error.
func NewBalancerMetrics(
	provider metric.MeterProvider, id *mtls.Identity, services iter.Seq2[string, *lb.Service],
) (*BalancerMetrics, error) {
	meter := provider.Meter(Scope)
	var errs []error
	counter := func(name, unit, description string) metric.Int64Counter {
		c, err := meter.Int64Counter(name, metric.WithUnit(unit), metric.WithDescription(description))
		errs = append(errs, err)
		return c
	}
	gauge := func(name, unit, description string) metric.Int64ObservableGauge {
		g, err := meter.Int64ObservableGauge(name, metric.WithUnit(unit), metric.WithDescription(description))
		errs = append(errs, err)
		return g
	}
	m := &BalancerMetrics{
		provider: provider,
		services: services,
		picks: counter("lb.picks", "{pick}",
			"Number of load balancer picks. The error.type attribute is set if the pick failed."),
		rejected: counter("breaker.rejected", "{pick}",
			"Number of times no instance could be selected because all circuit breakers were open."),
		exhausted: counter("retry.budget.exhausted", "{try}",
			"Number of retries and hedged requests denied by the retry budget."),
		ejections:           counter("lb.ejections", "{ejection}", "Number of instances ejected as outliers."),
		breakerStateChanges: counter("breaker.transitions", "{transition}", "Number of circuit breaker state changes."),
	}
	endpoints := gauge("lb.endpoints", "{endpoint}", "Number of known instances, by state.")
	renewals := gauge("identity.renewal.failures", "{renewal}", "Number of consecutive failed certificate renewals.")
	err := errors.Join(errs...)
	if err != nil {
		return nil, err
	}
	m.registration, err = meter.RegisterCallback(func(_ context.Context, o metric.Observer) error {
		if id != nil {
			o.ObserveInt64(renewals, int64(id.State().Failures))
		}
		m.observeEndpoints(o, endpoints)
		return nil
	}, endpoints, renewals)
	if err != nil {
		return nil, err
	}
	openMetrics.Store(m, nil)
	return m, nil
}

// Close ends the gauges.
func (m *BalancerMetrics) Close() {
	openMetrics.Delete(m)
	_ = m.registration.Unregister()
}

func increment(ctx context.Context, c metric.Int64Counter, service string, attrs ...attribute.KeyValue) {
	if c.Enabled(ctx) {
		c.Add(ctx, 1, metric.WithAttributes(append(attrs, serviceKey.String(service))...))
	}
}

// Picked records the result of choosing an instance.
func (m *BalancerMetrics) Picked(ctx context.Context, service string, err error) {
	if err == nil {
		increment(ctx, m.picks, service)
		return
	}
	failure := ErrorType(err)
	switch {
	case errors.Is(err, lb.ErrAllTried):
		failure = "all_tried"
	case errors.Is(err, registry.ErrServiceNotFound):
		failure = "service_not_found"
	case errors.Is(err, registry.ErrNoHealthyInstances):
		failure = "no_healthy_instances"
	case errors.Is(err, breaker.ErrOpen):
		failure = "breaker_open"
		increment(ctx, m.rejected, service)
	}
	increment(ctx, m.picks, service, semconv.ErrorTypeKey.String(failure))
}

// BudgetExhausted records that the retry budget has denied a try.
func (m *BalancerMetrics) BudgetExhausted(ctx context.Context, service string) {
	increment(ctx, m.exhausted, service)
}

// BalancerChanged records an event; see [lb.WithOnChange].
func (m *BalancerMetrics) BalancerChanged(e lb.Event) {
	ctx := context.Background()
	switch e.Kind {
	case lb.EventEjected:
		increment(ctx, m.ejections, e.Service, reasonKey.String(e.Reason))
	case lb.EventBreaker:
		increment(ctx, m.breakerStateChanges, e.Service, stateKey.String(e.Reason))
	}
}

// ErrorType returns the attribute error.type for an error, which must not be nil.
func ErrorType(err error) string {
	switch {
	case errors.Is(err, context.Canceled):
		return "canceled"
	case errors.Is(err, context.DeadlineExceeded):
		return "timeout"
	default:
		return semconv.ErrorType(err).Value.AsString()
	}
}
