package grpcresolver

import (
	"context"

	"google.golang.org/grpc"

	"github.com/musterhq/muster/registry"
)

// callOptions are the options that a context carries for its calls.
type callOptions struct {
	key        string
	zone       string
	filter     string
	stream     bool
	idempotent bool
	noRetry    bool
	callState
}

type callOptionsKey struct{}

func callOptionsOf(ctx context.Context) callOptions {
	if o, ok := ctx.Value(callOptionsKey{}).(*callOptions); ok {
		return *o
	}
	return callOptions{}
}

func withCallOption(ctx context.Context, set func(*callOptions)) context.Context {
	o := callOptionsOf(ctx)
	set(&o)
	return context.WithValue(ctx, callOptionsKey{}, &o)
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
// when it picks an instance for a unary call. The timeouts and retries of the service's policy do
// not apply to streams.
func WithStream(ctx context.Context) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.stream = true })
}

// Retryable returns a copy of ctx that marks unary calls as safe to send more than once, even if
// the service's policy does not declare them idempotent.
func Retryable(ctx context.Context) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.idempotent = true })
}

// NoRetry returns a copy of ctx that disables the retries of the service's policy. It does not
// affect a retryPolicy in the gRPC service config, and gRPC still repeats a call that no server has
// processed.
func NoRetry(ctx context.Context) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.noRetry = true })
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
