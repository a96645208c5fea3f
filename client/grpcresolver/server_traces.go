package grpcresolver

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"

	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/stats"

	"github.com/musterhq/muster/internal/client/telemetry"
)

// ServerOption returns an option for [grpc.NewServer] that continues the caller's trace, as
// mesh.Handler does for HTTP. It records spans and metrics using otelgrpc and the global
// OpenTelemetry providers. Trace context is read with the global propagator, or as W3C Trace
// Context and Baggage if none is configured.
//
// If the server has its own stats handler from otelgrpc, only that handler records spans and
// metrics. If it comes before this option, it needs a propagator of its own or a global one.
func ServerOption() grpc.ServerOption {
	return grpc.StatsHandler(&serverTracer{
		otelgrpc.NewServerHandler(otelgrpc.WithPropagators(telemetry.Propagator{})),
	})
}

// serverTracer passes calls to a handler from otelgrpc, unless the application has its own.
type serverTracer struct{ stats.Handler }

// TagRPC only reads the trace context, because the application's handler may be next.
func (t *serverTracer) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context {
	if otelgrpcTag(ctx) != nil {
		return ctx
	}
	ctx = telemetry.Propagator{}.Extract(ctx, incomingHeaders{ctx})
	if !telemetry.HasGlobalProvider() {
		return ctx
	}
	return &serverCall{Context: ctx, tracer: t}
}

// HandleRPC starts the span at the first event of a call, when all handlers have tagged it.
func (t *serverTracer) HandleRPC(ctx context.Context, event stats.RPCStats) {
	call, ok := ctx.Value(t).(*serverCall)
	if !ok {
		return
	}
	if header, isFirst := event.(*stats.InHeader); isFirst && otelgrpcTag(ctx) == nil {
		call.traced.Store(new(t.Handler.TagRPC(call.Context, &stats.RPCTagInfo{FullMethodName: header.FullMethod})))
	}
	if traced := call.traced.Load(); traced != nil {
		t.Handler.HandleRPC(*traced, event)
	}
}

// serverCall is the context of a call. It gets its span after gRPC has taken it, but before any
// interceptor runs.
type serverCall struct {
	context.Context
	tracer *serverTracer                   // the key under which the context returns itself
	traced atomic.Pointer[context.Context] // a child of Context with the span; can be nil
}

func (c *serverCall) Value(key any) any {
	if key == c.tracer {
		return c
	}
	if traced := c.traced.Load(); traced != nil {
		return (*traced).Value(key)
	}
	return c.Context.Value(key)
}

// incomingHeaders lets a propagator read the metadata of a call without copying all of it.
type incomingHeaders struct{ ctx context.Context }

func (h incomingHeaders) Get(key string) string {
	if values := metadata.ValueFromIncomingContext(h.ctx, key); len(values) > 0 {
		return values[0]
	}
	return ""
}

func (h incomingHeaders) Keys() []string {
	md, _ := metadata.FromIncomingContext(h.ctx)
	return slices.Collect(maps.Keys(md))
}

func (incomingHeaders) Set(string, string) {}
