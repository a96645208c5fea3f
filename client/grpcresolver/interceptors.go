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
	timer   *callTimer   // that of limited
}

// newCall returns the options of a call, with a new state.
func newCall(ctx context.Context, opts []grpc.CallOption) callOptions {
	o := callOptionsOf(ctx)
	o.callState = callState{
		tried:      &lb.Tried{},
		seed:       rand.Uint64(),
		trace:      &callTrace{inheritedTag: otelgrpcTag(ctx)},
		finalError: new(atomic.Pointer[error]),
	}
	for _, opt := range opts {
		if opt, ok := opt.(instanceOption); ok {
			o.instance = opt.instance
		}
	}
	return o
}

func withCall(ctx context.Context, o callOptions) context.Context {
	return context.WithValue(withoutStaleTraceHeaders(ctx), callOptionsKey{}, o)
}

func isService(cc *grpc.ClientConn) bool { return strings.HasPrefix(cc.CanonicalTarget(), Scheme+":") }

// UnaryInterceptor applies the timeouts and retries of the service's policy to a unary call, sends
// each retry to a different instance when possible, and traces the call. Interceptors that follow
// it in the chain run once for each retry of the policy.
//
// [DialOptions] includes it. Otherwise install it with [grpc.WithChainUnaryInterceptor].
func UnaryInterceptor(
	ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoker grpc.UnaryInvoker,
	opts ...grpc.CallOption,
) (err error) {
	if !isService(cc) {
		return invoker(ctx, method, req, reply, cc, opts...)
	}
	start := time.Now()
	opts, onFinish := cutOnFinish(opts)
	invoke := func(ctx context.Context) error { return invoker(ctx, method, req, reply, cc, opts...) }
	o := newCall(ctx, opts)
	o.report = &callReport{}
	if o.stream {
		err = invoke(withCall(ctx, o))
	} else {
		o.timer = &callTimer{}
		o.limited = &limitedCall{conn: cc, timer: o.timer}
		err = o.limited.run(withCall(ctx, o), invoke)
	}
	o.trace.end(ctx, method, start, err)
	o.report.end(time.Since(start), err)
	for _, f := range onFinish {
		f(err)
	}
	return err
}

// StreamInterceptor is like [UnaryInterceptor], but for streaming calls, to which the timeouts and
// retries of the policy do not apply.
func StreamInterceptor(
	ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer,
	opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	if !isService(cc) {
		return streamer(ctx, desc, cc, method, opts...)
	}
	start := time.Now()
	o := newCall(ctx, opts)
	isStreaming := desc.ClientStreams || desc.ServerStreams
	o.stream = o.stream || isStreaming
	stream, err := streamer(withCall(ctx, o), desc, cc, method, opts...)
	o.trace.end(ctx, method, start, err)
	return stream, err
}
