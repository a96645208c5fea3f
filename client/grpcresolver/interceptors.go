package grpcresolver

import (
	"context"
	"math/rand/v2"
	"path"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/client/retry"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// callState is what the tries of one call share. gRPC does not tell a balancer which tries belong
// together, so the interceptors put this into the context. Without them, it is the zero value.
type callState struct {
	tried      *lb.Tried
	seed       uint64             // see [lb.Query.Seed]
	instance   *registry.Instance // receives the chosen instance; can be nil
	trace      *callTrace
	finalError *atomic.Pointer[error] // receives the error of a try that must not be repeated

	report  *callReport  // nil in a streaming call
	limited *limitedCall // nil in a streaming call, and with [WithStream]
	timer   *callTimer   // that of limited; can be nil
}

// callContext is the context of a call that has passed an interceptor. It holds all that the
// pointers of its [callState] refer to, so that a call needs one allocation instead of seven.
type callContext struct {
	context.Context
	options callOptions

	tried      lb.Tried
	trace      callTrace
	finalError atomic.Pointer[error]
	report     callReport
	limited    limitedCall
}

// newCall returns the context of a call, with a new state.
func newCall(ctx context.Context, opts []grpc.CallOption) *callContext {
	c := &callContext{Context: withoutStaleTraceHeaders(ctx), options: callOptionsOf(ctx)}
	c.trace.inheritedTag = otelgrpcTag(ctx)
	c.options.callState = callState{tried: &c.tried, seed: rand.Uint64(), trace: &c.trace, finalError: &c.finalError}
	for _, opt := range opts {
		if opt, ok := opt.(instanceOption); ok {
			c.options.instance = opt.instance
		}
	}
	return c
}

func (c *callContext) Value(key any) any {
	if key == (callOptionsKey{}) {
		return &c.options
	}
	return c.Context.Value(key)
}

func isService(canonicalTarget string) bool { return strings.HasPrefix(canonicalTarget, Scheme+":") }

// UnaryInterceptor applies the timeouts and retries of the service's policy to a unary call, sends
// each retry to a different instance when possible, and traces the call. Interceptors that follow
// it in the chain run once for each retry of the policy.
//
// [DialOptions] includes it. Otherwise install it with [grpc.WithChainUnaryInterceptor].
func UnaryInterceptor(
	ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoker grpc.UnaryInvoker,
	opts ...grpc.CallOption,
) error {
	return new(builder).interceptUnary(ctx, method, req, reply, cc, invoker, opts...)
}

// interceptUnary implements [UnaryInterceptor]. With the builder of the client's resolver, it also
// knows the policy in advance, and adds the error of an outdated cache to a call that has timed
// out, because its instance may be long gone.
func (b *builder) interceptUnary(
	ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoker grpc.UnaryInvoker,
	opts ...grpc.CallOption,
) (err error) {
	target := cc.CanonicalTarget()
	if !isService(target) {
		return invoker(ctx, method, req, reply, cc, opts...)
	}
	start := time.Now()
	opts, onFinish := cutOnFinish(opts)
	invoke := func(ctx context.Context) error { return invoker(ctx, method, req, reply, cc, opts...) }
	call := newCall(ctx, opts)
	call.options.report = &call.report
	if call.options.stream {
		err = invoke(call)
	} else {
		call.limited.conn = cc
		call.options.limited = &call.limited
		if b.mayHaveTimeout(target, method) {
			call.limited.timer = &callTimer{}
			call.options.timer = call.limited.timer
		}
		err = call.limited.run(call, invoke)
	}
	call.trace.end(ctx, method, start, err)
	call.report.end(time.Since(start), err)
	for _, f := range onFinish {
		f(err)
	}
	if status.Code(err) == codes.DeadlineExceeded {
		_, service := parseEndpoint(path.Base(target))
		return lb.AddCacheError(err, b.source, service)
	}
	return err
}

// mayHaveTimeout reports whether a call needs a [callTimer]. A call that begins just before the
// policy gets a timeout has none.
func (b *builder) mayHaveTimeout(target, method string) bool {
	policy, isKnown := b.policies.Load(target)
	if !isKnown {
		return true
	}
	limits := retry.LimitsOf(policy.(*registry.Policy), method)
	return limits.Timeout != 0 || limits.TryTimeout != 0
}

// StreamInterceptor is like [UnaryInterceptor], but for streaming calls, to which the timeouts and
// retries of the policy do not apply.
func StreamInterceptor(
	ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer,
	opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	if !isService(cc.CanonicalTarget()) {
		return streamer(ctx, desc, cc, method, opts...)
	}
	start := time.Now()
	call := newCall(ctx, opts)
	isStreaming := desc.ClientStreams || desc.ServerStreams
	call.options.stream = call.options.stream || isStreaming
	stream, err := streamer(call, desc, cc, method, opts...)
	call.trace.end(ctx, method, start, err)
	return stream, err
}
