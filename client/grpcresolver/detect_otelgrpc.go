package grpcresolver

import (
	"context"
	"reflect"
	"sync"

	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"go.opentelemetry.io/otel/metric/noop"
	"google.golang.org/grpc/stats"
)

// An application may have its own stats handler from otelgrpc. This package must then record
// nothing, but gRPC does not reveal the handlers of a client or a server. A new span is no reliable
// sign either, because a handler can filter calls or record only metrics. The reliable sign is the
// value with which each handler tags the context of a call.

// otelgrpcTag returns the value with which otelgrpc has last tagged ctx, or nil.
func otelgrpcTag(ctx context.Context) any { return ctx.Value(otelgrpcKey()) }

// otelgrpcKey returns the context key of the tag. It is not exported, but a handler asks for it.
var otelgrpcKey = sync.OnceValue(func() any {
	recorder := &keyRecorder{Context: context.Background()}
	otelgrpc.NewClientHandler(otelgrpc.WithMeterProvider(noop.MeterProvider{})).HandleRPC(recorder, &stats.OutTrailer{})
	return recorder.key
})

// keyRecorder is a context that records the key of otelgrpc that it is asked for.
type keyRecorder struct {
	context.Context
	key any
}

func (r *keyRecorder) Value(key any) any {
	if reflect.TypeOf(key).PkgPath() == otelgrpc.ScopeName {
		r.key = key
	}
	return nil
}
