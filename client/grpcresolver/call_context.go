package grpcresolver

import (
	"context"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// callOptions are the options that a context carries for its calls.
type callOptions struct {
	key      string
	zone     string
	filter   string
	tried    *lb.Tried          // can be nil
	instance *registry.Instance // receives the chosen instance; can be nil
	report   *callReport        // nil except in a unary call with the interceptor
	trace    *callTrace         // nil without the interceptors
	seed     uint64             // see [lb.Query.Seed]
	stream   bool

	// finalError receives the error of a try that must not be repeated. It is nil without the
	// interceptors.
	finalError *atomic.Pointer[error]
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

// WithZone returns a copy of ctx that makes calls prefer the given zone, overriding [lb.WithZone].
// To exclude other zones entirely, use [WithFilter].
func WithZone(ctx context.Context, zone string) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.zone = zone })
}

// WithFilter returns a copy of ctx with a filter expression, such as `"canary" in tags`. Calls made
// with the new context are sent only to matching instances. The expression replaces any filter
// already in ctx. If [lb.WithFilter] is also in use, an instance must match both filters.
//
// Calls fail with code Unavailable if no healthy instance matches, and with code Internal if the
// expression is invalid.
//
// Avoid using many different expressions, because the balancer keeps state for each one.
func WithFilter(ctx context.Context, expression string) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.filter = expression })
}

// WithStream returns a copy of ctx that tells the load balancer to treat unary RPCs like streams.
// Use it for long-running calls, such as long polls. Streaming RPCs do not need it.
//
// The balancer does not measure the latency of streams. It also does not count open streams as load
// when it picks an instance for a unary call.
func WithStream(ctx context.Context) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.stream = true })
}

// Instance returns a call option that sets *i to the instance that handled the call. If the call
// was retried, this is the last instance tried. As with [grpc.Peer], read *i only after the call
// has completed. The instance's tags and metadata must not be modified. This option requires the
// interceptors from this package.
func Instance(i *registry.Instance) grpc.CallOption { return instanceOption{instance: i} }

type instanceOption struct {
	grpc.EmptyCallOption
	instance *registry.Instance
}

func isService(cc *grpc.ClientConn) bool { return strings.HasPrefix(cc.CanonicalTarget(), Scheme+":") }

// forCall returns a context with the state that the tries of one call share.
func forCall(ctx context.Context, stream bool, report *callReport, opts []grpc.CallOption) context.Context {
	o := callOptionsOf(ctx)
	o.tried = &lb.Tried{}
	o.finalError = new(atomic.Pointer[error])
	o.stream = o.stream || stream
	o.instance = nil
	o.report = report
	o.seed = rand.Uint64()
	o.trace = &callTrace{inheritedTag: otelgrpcTag(ctx)}
	for _, opt := range opts {
		if opt, ok := opt.(instanceOption); ok {
			o.instance = opt.instance
		}
	}
	return context.WithValue(withoutStaleTraceHeaders(ctx), callOptionsKey{}, o)
}

// UnaryInterceptor sends each retry of a unary call to a different instance when possible. The
// balancer cannot do this alone, because gRPC does not tell it which attempts belong to the same
// call. Install the interceptor with [google.golang.org/grpc.WithChainUnaryInterceptor].
func UnaryInterceptor(
	ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoker grpc.UnaryInvoker,
	opts ...grpc.CallOption,
) error {
	if !isService(cc) {
		return invoker(ctx, method, req, reply, cc, opts...)
	}
	start, report := time.Now(), &callReport{}
	ctx = forCall(ctx, false, report, opts)
	err := invoker(ctx, method, req, reply, cc, opts...)
	callOptionsOf(ctx).trace.end(ctx, method, start, err)
	report.end(time.Since(start), err)
	return err
}

// StreamInterceptor is like [UnaryInterceptor], but for streaming calls.
func StreamInterceptor(
	ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer,
	opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	if !isService(cc) {
		return streamer(ctx, desc, cc, method, opts...)
	}
	start := time.Now()
	ctx = forCall(ctx, desc.ClientStreams || desc.ServerStreams, nil, opts)
	stream, err := streamer(ctx, desc, cc, method, opts...)
	callOptionsOf(ctx).trace.end(ctx, method, start, err)
	return stream, err
}
