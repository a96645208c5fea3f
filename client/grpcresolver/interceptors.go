package grpcresolver

import (
	"context"
	"strings"

	"google.golang.org/grpc"

	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// Instance returns a call option that stores the instance of the last try in i. Read i after the call has ended, as with
// [grpc.Peer], and do not change its tags and metadata. The option needs the interceptors of this package.
func Instance(i *registry.Instance) grpc.CallOption { return instanceOption{instance: i} }

type instanceOption struct {
	grpc.EmptyCallOption
	instance *registry.Instance
}

func isService(cc *grpc.ClientConn) bool { return strings.HasPrefix(cc.CanonicalTarget(), Scheme+":") }

// forCall returns a context with the state that the tries of one call share.
func forCall(ctx context.Context, stream bool, opts []grpc.CallOption) context.Context {
	o := callOptionsOf(ctx)
	o.tried, o.stream = &lb.Tried{}, o.stream || stream
	o.instance = nil
	for _, opt := range opts {
		if opt, ok := opt.(instanceOption); ok {
			o.instance = opt.instance
		}
	}
	return context.WithValue(ctx, callOptionsKey{}, o)
}

// UnaryInterceptor lets the retries of a call use other instances, if there are any. gRPC does not tell balancers which
// tries belong to the same call. Use it with [google.golang.org/grpc.WithChainUnaryInterceptor].
func UnaryInterceptor(
	ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoker grpc.UnaryInvoker,
	opts ...grpc.CallOption,
) error {
	if !isService(cc) {
		return invoker(ctx, method, req, reply, cc, opts...)
	}
	return invoker(forCall(ctx, false, opts), method, req, reply, cc, opts...)
}

// StreamInterceptor is like [UnaryInterceptor], but for streams.
func StreamInterceptor(
	ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer,
	opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	if !isService(cc) {
		return streamer(ctx, desc, cc, method, opts...)
	}
	return streamer(forCall(ctx, desc.ClientStreams || desc.ServerStreams, opts), desc, cc, method, opts...)
}
