package grpcresolver

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/endpointsharding"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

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
	stream   bool
}

type callOptionsKey struct{}

func callOptionsOf(ctx context.Context) callOptions {
	o, _ := ctx.Value(callOptionsKey{}).(*callOptions) // A pointer, so that reading it allocates nothing.
	if o == nil {
		return callOptions{}
	}
	return *o
}

// WithKey returns a context whose calls have a key, for example a user ID. With the strategy "rendezvous", calls with
// the same key go to the same instance.
func WithKey(ctx context.Context, key string) context.Context {
	o := callOptionsOf(ctx)
	o.key = key
	return context.WithValue(ctx, callOptionsKey{}, &o)
}

// WithZone returns a context whose calls prefer a zone, in place of that of [lb.WithZone]. To exclude the other zones, use
// [WithFilter].
func WithZone(ctx context.Context, zone string) context.Context {
	o := callOptionsOf(ctx)
	o.zone = zone
	return context.WithValue(ctx, callOptionsKey{}, &o)
}

// WithFilter returns a context whose calls go only to instances that match an expression, such as `"canary" in tags`. It
// replaces the filter of ctx, and applies in addition to [lb.WithFilter]. Calls fail with the code Unavailable if no healthy
// instance matches, and with Internal if the expression is invalid. The balancer keeps state for each expression, so use
// only a few.
func WithFilter(ctx context.Context, expression string) context.Context {
	o := callOptionsOf(ctx)
	o.filter = expression
	return context.WithValue(ctx, callOptionsKey{}, &o)
}

// Instance returns a call option that stores the instance of the last try in i. Read i after the call has ended, as with
// [grpc.Peer], and do not change its tags and metadata. The option needs the interceptors of this package.
func Instance(i *registry.Instance) grpc.CallOption { return instanceOption{instance: i} }

type instanceOption struct {
	grpc.EmptyCallOption
	instance *registry.Instance
}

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
	return context.WithValue(ctx, callOptionsKey{}, &o)
}

// WithStream returns a context whose calls wait for events, such as long polls. Like streams, they are not measured, and
// they are no load for other calls.
func WithStream(ctx context.Context) context.Context {
	o := callOptionsOf(ctx)
	o.stream = true
	return context.WithValue(ctx, callOptionsKey{}, &o)
}

// UnaryInterceptor lets the retries of a call use other instances, if there are any. gRPC does not tell balancers which
// tries belong to the same call. Use it with [google.golang.org/grpc.WithChainUnaryInterceptor].
func UnaryInterceptor(
	ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoker grpc.UnaryInvoker,
	opts ...grpc.CallOption,
) error {
	err := invoker(forCall(ctx, false, opts), method, req, reply, cc, opts...)
	for _, o := range opts {
		if o, ok := o.(grpc.TrailerCallOption); ok {
			o.TrailerAddr.Delete(loadTrailer)
		}
	}
	return err
}

// StreamInterceptor is like [UnaryInterceptor], but for streams.
func StreamInterceptor(
	ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer,
	opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	s, err := streamer(forCall(ctx, desc.ClientStreams || desc.ServerStreams, opts), desc, cc, method, opts...)
	if err != nil {
		return nil, err
	}
	return streamWithoutReport{s}, nil
}

// streamWithoutReport hides the load report of the server. A report is for one hop, and a proxy that passes the trailer
// on must not report the load of another server as its own.
type streamWithoutReport struct{ grpc.ClientStream }

func (s streamWithoutReport) Trailer() metadata.MD {
	trailer := s.ClientStream.Trailer()
	trailer.Delete(loadTrailer)
	return trailer
}

// breakerRetryDelay is how long after a rejected call gRPC gets a new picker. Calls with [grpc.WaitForReady] are tried
// again only then, and a circuit breaker may admit them by that time.
const breakerRetryDelay = 50 * time.Millisecond

// picker chooses the connection of each call.
type picker struct {
	balancer *clientBalancer
	service  *lb.Service
	conns    map[string]balancer.Picker // by instance ID
	final    atomic.Bool                // false if another picker will follow, for example for a new connection
}

// newPicker returns a picker for the ready connections. The caller must hold b.mu.
func newPicker(b *clientBalancer, children []endpointsharding.ChildState) *picker {
	p := &picker{balancer: b, service: b.service, conns: make(map[string]balancer.Picker, len(children))}
	p.final.Store(true)
	for _, c := range children {
		switch c.State.ConnectivityState {
		case connectivity.Ready:
			p.conns[instanceOf(c.Endpoint).ID] = c.State.Picker
		case connectivity.Idle, connectivity.Connecting:
			p.final.Store(false)
		}
	}
	return p
}

// Pick implements [balancer.Picker].
func (p *picker) Pick(info balancer.PickInfo) (balancer.PickResult, error) {
	o := callOptionsOf(info.Ctx)
	query := lb.Query{
		Key: o.key, Zone: o.zone, Filter: o.filter,
		Tried: o.tried, Stream: o.stream || p.balancer.streams.has(info.FullMethodName),
	}
	call, err := p.service.Acquire(info.Ctx, query)
	if o.tried.Len() > 0 && errors.Is(err, lb.ErrAllTried) {
		o.tried.Reset()
		call, err = p.service.Acquire(info.Ctx, query)
	}
	switch {
	case err == nil:
	case errors.Is(err, registry.ErrInvalid): // gRPC does not allow the code InvalidArgument here.
		return balancer.PickResult{}, status.Error(codes.Internal, err.Error())
	case errors.Is(err, registry.ErrNoHealthyInstances) && p.final.Load(): // No instance matches the filters.
		return balancer.PickResult{}, err
	case errors.Is(err, registry.ErrNoHealthyInstances), errors.Is(err, registry.ErrServiceNotFound),
		errors.Is(err, lb.ErrClosed):
		return balancer.PickResult{}, balancer.ErrNoSubConnAvailable // The call waits for the next picker.
	default:
		p.balancer.publishAfter(breakerRetryDelay)
		return balancer.PickResult{}, err
	}
	conn, ok := p.conns[call.Instance().ID]
	if !ok { // The instance is new. The picker that has its connection will follow.
		call.Done(lb.Outcome{Result: lb.Neutral})
		return balancer.PickResult{}, balancer.ErrNoSubConnAvailable
	}
	result, err := conn.Pick(info)
	if err != nil {
		call.Done(lb.Outcome{Result: lb.Neutral})
		return balancer.PickResult{}, err
	}
	if o.tried != nil {
		o.tried.Add(call.Instance().ID)
	}
	if o.instance != nil {
		*o.instance = *call.Instance()
	}
	deadline, _ := info.Ctx.Deadline()
	if query.Stream {
		stream := &pickedStream{call: call, start: time.Now(), deadline: deadline, connDone: result.Done}
		result.Done = stream.end
		return result, nil
	}
	c := p.balancer.calls.Get().(*pickedCall)
	c.call, c.deadline, c.connDone, c.pool = call, deadline, result.Done, &p.balancer.calls
	result.Done = c.done
	return result, nil
}

// pickedStream is a running stream.
type pickedStream struct {
	call     lb.Call
	start    time.Time
	deadline time.Time               // of the caller; can be zero
	connDone func(balancer.DoneInfo) // of the connection's picker; can be nil
}

func (s *pickedStream) end(info balancer.DoneInfo) {
	o := outcome(&info, s.deadline)
	if o.Result != lb.Success && time.Since(s.start) >= lb.FairTime {
		o.Result = lb.Neutral // All streams of a server break when it restarts. That says nothing about new ones.
	}
	s.call.Done(o)
	if s.connDone != nil {
		s.connDone(info)
	}
}

// pickedCall is a running call. It is reused together with its done function, which would otherwise be two allocations
// for each call. gRPC calls done only once.
type pickedCall struct {
	call     lb.Call
	deadline time.Time               // of the caller; can be zero
	connDone func(balancer.DoneInfo) // of the connection's picker; can be nil
	pool     *sync.Pool              // nil after the call has ended
	done     func(balancer.DoneInfo)
}

func newPickedCall() any {
	c := &pickedCall{}
	c.done = c.end
	return c
}

func (c *pickedCall) end(info balancer.DoneInfo) {
	pool, connDone := c.pool, c.connDone
	if pool == nil {
		return
	}
	c.call.Done(outcome(&info, c.deadline))
	c.call, c.connDone, c.pool = lb.Call{}, nil, nil
	pool.Put(c)
	if connDone != nil {
		connDone(info)
	}
}

// streamMethods finds out which methods are streams. gRPC does not tell balancers, but generated code describes its
// methods.
type streamMethods struct {
	mu    sync.Mutex // held to add
	known atomic.Pointer[map[string]bool]
}

// has returns false for methods without generated code.
func (s *streamMethods) has(method string) bool {
	known := s.known.Load()
	if known != nil {
		if stream, ok := (*known)[method]; ok {
			return stream
		}
	}
	name := strings.Replace(strings.TrimPrefix(method, "/"), "/", ".", 1)
	d, _ := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
	m, ok := d.(protoreflect.MethodDescriptor)
	if !ok { // Do not cache the name: a proxy may forward any number of them.
		return false
	}
	stream := m.IsStreamingClient() || m.IsStreamingServer()
	s.mu.Lock()
	defer s.mu.Unlock()
	next := map[string]bool{method: stream}
	if known := s.known.Load(); known != nil {
		maps.Copy(next, *known)
	}
	s.known.Store(&next)
	return stream
}
