// Package span provides tracing helpers shared by the SDK and the server. It depends only on the
// OpenTelemetry API, not on any exporter. See docs/guides/traces.md for an example trace.
package span

import (
	"context"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"
)

// Scope is the instrumentation scope of the spans.
const Scope = "github.com/musterhq/muster"

// The attributes that OpenTelemetry does not define.
const (
	Service  = attribute.Key("muster.service")
	Instance = attribute.Key("muster.instance")
	Index    = attribute.Key("muster.index") // of a log entry
)

// Header is the header of W3C Trace Context that names the span of the caller.
const Header = "Traceparent"

// Child starts a child of the span in ctx, with the same provider. If that span is not recorded,
// Child allocates nothing, and returns ctx and a span that does nothing.
func Child(ctx context.Context, name string) (context.Context, trace.Span) {
	if parent := trace.SpanFromContext(ctx); parent.IsRecording() {
		return parent.TracerProvider().Tracer(Scope).Start(ctx, name)
	}
	return ctx, None()
}

// None returns a span that does nothing.
func None() trace.Span { return trace.SpanFromContext(context.Background()) }

// End ends a span. The failure is the code of an error, or "" after a success. It must not be an
// error message, which may contain a secret that a caller has sent.
func End(s trace.Span, failure string) {
	if failure != "" && s.IsRecording() {
		s.SetAttributes(semconv.ErrorTypeKey.String(failure))
		s.SetStatus(codes.Error, failure)
	}
	s.End()
}

// Traceparent returns the value of [Header] for a span, or "" if the span belongs to no trace.
func Traceparent(s trace.Span) string {
	carrier := propagation.MapCarrier{}
	propagation.TraceContext{}.Inject(trace.ContextWithSpan(context.Background(), s), carrier)
	return carrier["traceparent"]
}

// WithParent returns a context with the remote span that a value of [Header] names.
// If the value is invalid, it returns ctx and false.
func WithParent(ctx context.Context, traceparent string) (context.Context, bool) {
	ctx = propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier{"traceparent": traceparent})
	return ctx, trace.SpanContextFromContext(ctx).IsRemote()
}
