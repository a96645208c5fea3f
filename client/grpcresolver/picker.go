package grpcresolver

import (
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/endpointsharding"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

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

func (p *picker) Pick(info balancer.PickInfo) (balancer.PickResult, error) {
	o := callOptionsOf(info.Ctx)
	query := lb.Query{
		Key: o.key, Zone: o.zone, Filter: o.filter, Route: info.FullMethodName,
		Tried: o.tried, Stream: o.stream || p.balancer.streams.has(info.FullMethodName),
	}
	call, err := p.service.Acquire(info.Ctx, query)
	if err != nil && o.tried.Len() > 0 { // No other instance accepts the call.
		o.tried.Reset()
		call, err = p.service.Acquire(info.Ctx, query)
	}
	if err != nil {
		return balancer.PickResult{}, p.reject(err)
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
	c := p.balancer.calls.Get().(*pickedCall)
	c.call, c.deadline, c.connDone, c.pool = call, deadline, result.Done, &p.balancer.calls
	if query.Stream {
		c.streamStart = time.Now()
	}
	result.Done = c.done
	return result, nil
}

// reject returns the error for gRPC if no instance accepts a call.
func (p *picker) reject(err error) error {
	if errors.Is(err, registry.ErrInvalid) { // gRPC does not allow the code InvalidArgument here.
		return status.Error(codes.Internal, err.Error())
	}
	if errors.Is(err, breaker.ErrOpen) || errors.Is(err, lb.ErrAllTried) { // Breakers and ejections change with time.
		p.balancer.publishAfter(breakerRetryDelay)
	}
	if !p.final.Load() || errors.Is(err, lb.ErrClosed) {
		return balancer.ErrNoSubConnAvailable // The call waits for the next picker.
	}
	return err
}

// pickedCall is a running call. It is reused together with its done function, which would otherwise be two allocations
// for each call. gRPC calls done only once.
type pickedCall struct {
	call        lb.Call
	streamStart time.Time               // zero unless the call is a stream
	deadline    time.Time               // of the caller; can be zero
	connDone    func(balancer.DoneInfo) // of the connection's picker; can be nil
	pool        *sync.Pool              // nil after the call has ended
	done        func(balancer.DoneInfo)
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
	o := outcome(&info, c.deadline)
	if o.Result != lb.Success && !c.streamStart.IsZero() && time.Since(c.streamStart) >= lb.FairTime {
		o.Result = lb.Neutral // All streams of a server break when it restarts. That says nothing about new ones.
	}
	c.call.Done(o)
	c.call, c.streamStart, c.connDone, c.pool = lb.Call{}, time.Time{}, nil, nil
	pool.Put(c)
	if connDone != nil {
		connDone(info)
	}
}

// streamMethods finds out which methods are streams. gRPC does not tell balancers, but generated code describes its
// methods.
type streamMethods struct{ known sync.Map }

// has returns false for methods without generated code.
func (s *streamMethods) has(method string) bool {
	if stream, ok := s.known.Load(method); ok {
		return stream.(bool)
	}
	name := strings.Replace(strings.TrimPrefix(method, "/"), "/", ".", 1)
	d, _ := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
	m, ok := d.(protoreflect.MethodDescriptor)
	if !ok { // Do not cache the name: a proxy may pass on any number of them.
		return false
	}
	stream := m.IsStreamingClient() || m.IsStreamingServer()
	s.known.Store(method, stream)
	return stream
}
