// Package telemetry holds what the HTTP and gRPC clients share of their traces and metrics.
package telemetry

import (
	"context"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"
)

var w3c = propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{})

// Propagator is the global propagator, or W3C trace context and baggage as long as the application
// has set none.
type Propagator struct{}

func (Propagator) current() propagation.TextMapPropagator {
	if global := otel.GetTextMapPropagator(); len(global.Fields()) > 0 {
		return global
	}
	return w3c
}

// Fields implements [propagation.TextMapPropagator].
func (p Propagator) Fields() []string { return p.current().Fields() }

// Inject implements [propagation.TextMapPropagator].
func (p Propagator) Inject(ctx context.Context, c propagation.TextMapCarrier) {
	p.current().Inject(ctx, c)
}

// Extract implements [propagation.TextMapPropagator].
func (p Propagator) Extract(ctx context.Context, c propagation.TextMapCarrier) context.Context {
	return p.current().Extract(ctx, c)
}
