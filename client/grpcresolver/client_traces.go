package grpcresolver

import (
	"context"
	"maps"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/stats"

	"github.com/musterhq/muster/internal/client/telemetry"
	"github.com/musterhq/muster/registry"
)

// clientTracer records the spans and durations of the calls to one service. As in package mesh,
// each try has a span, and so has a call without a try.
//
// It is not installed as a stats handler. The picker calls it instead, because the picker knows the
// instance, and runs after any handler of the application has tagged the try.
type clientTracer struct{ handler stats.Handler }

func newClientTracer(service string) *clientTracer {
	server := semconv.ServerAddress(service)
	return &clientTracer{otelgrpc.NewClientHandler(
		otelgrpc.WithSpanAttributes(server),
		otelgrpc.WithMetricAttributes(server),
		otelgrpc.WithPropagators(propagation.NewCompositeTextMapPropagator()), // See [missingTraceHeaders].
	)}
}

// start starts a span, and returns the function that ends it.
func (t *clientTracer) start(ctx context.Context, method string, begin time.Time) (context.Context, func(error)) {
	traced := t.handler.TagRPC(ctx, &stats.RPCTagInfo{FullMethodName: method})
	return traced, func(err error) {
		t.handler.HandleRPC(traced, &stats.End{Client: true, BeginTime: begin, EndTime: time.Now(), Error: err})
	}
}

// callTrace is what the tries of a call share for their spans. It is safe for concurrent use. It is
// nil without the interceptors, and the call is then not traced.
type callTrace struct {
	inheritedTag any                          // from the call that the caller is serving; can be nil
	tracer       atomic.Pointer[clientTracer] // nil unless this package records the call
	hasSpan      atomic.Bool
}

// useTracer is called for each pick. It decides whether this package records the call.
func (c *callTrace) useTracer(ctx context.Context, t *clientTracer) {
	if c == nil || !telemetry.HasGlobalProvider() {
		return
	}
	if hasOwnHandler := otelgrpcTag(ctx) != c.inheritedTag; !hasOwnHandler {
		c.tracer.Store(t)
	}
}

// startTry returns the headers that carry the trace to an instance, and the function that ends the
// span of the try.
func (c *callTrace) startTry(info balancer.PickInfo, i *registry.Instance) (headers metadata.MD, end func(error)) {
	end = func(error) {}
	if c == nil {
		return nil, end
	}
	ctx := info.Ctx
	if t := c.tracer.Load(); t != nil {
		c.hasSpan.Store(true)
		ctx, end = t.start(ctx, info.FullMethodName, time.Now())
		trace.SpanFromContext(ctx).SetAttributes(semconv.NetworkPeerAddress(i.Address), semconv.NetworkPeerPort(i.Port))
	}
	return missingTraceHeaders(ctx), end
}

// end records the span of a call that has found no instance to try.
func (c *callTrace) end(ctx context.Context, method string, begin time.Time, err error) {
	if t := c.tracer.Load(); t != nil && !c.hasSpan.Load() {
		_, end := t.start(ctx, method, begin)
		end(err)
	}
}

// missingTraceHeaders returns the trace headers for ctx, without those that a handler of the
// application has set. The result can be nil.
func missingTraceHeaders(ctx context.Context) metadata.MD {
	headers := traceHeaders(ctx)
	maps.DeleteFunc(headers, func(key string, _ []string) bool {
		return len(metadata.ValueFromOutgoingContext(ctx, key)) > 0
	})
	return headers
}

// withoutStaleTraceHeaders removes the outgoing metadata that the trace in ctx supersedes. A server
// that forwards its incoming metadata has such headers, and a picker can only add values.
func withoutStaleTraceHeaders(ctx context.Context) context.Context {
	md, ok := metadata.FromOutgoingContext(ctx)
	if !ok {
		return ctx
	}
	headers := traceHeaders(ctx)
	if len(headers) == 0 {
		return ctx
	}
	for key := range headers {
		md.Delete(key)
	}
	return metadata.NewOutgoingContext(ctx, md)
}

// traceHeaders returns the headers that carry the trace in ctx, or nil.
func traceHeaders(ctx context.Context) metadata.MD {
	var headers outgoingHeaders
	telemetry.Propagator{}.Inject(ctx, &headers)
	return headers.md
}

// outgoingHeaders collects what a propagator sets. Without a trace, it sets nothing.
type outgoingHeaders struct{ md metadata.MD }

func (*outgoingHeaders) Get(string) string { return "" }
func (*outgoingHeaders) Keys() []string    { return nil }

func (h *outgoingHeaders) Set(key, value string) {
	if h.md == nil {
		h.md = metadata.MD{}
	}
	h.md.Set(key, value)
}
