package grpcresolver

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/musterhq/muster/internal/client/telemetry"
	"github.com/musterhq/muster/internal/lb/traffic"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// picker chooses the connection of each call.
type picker struct {
	resolver   *serviceResolver
	service    *lb.Service
	policy     *registry.Policy   // can be nil
	conns      *connectionPickers // shared with later pickers
	connecting connecting
	final      atomic.Bool // false if another picker will follow, for example for a new connection
}

// newPicker returns a picker for the connections. The caller must hold b.mu.
func newPicker(b *clientBalancer) *picker {
	p := &picker{
		resolver:   b.resolver,
		service:    b.service,
		policy:     b.policy,
		connecting: b.connecting,
		conns:      &b.pickers,
	}
	p.final.Store(len(b.connecting.since) == 0)
	return p
}

func (p *picker) Pick(info balancer.PickInfo) (balancer.PickResult, error) {
	o := callOptionsOf(info.Ctx)
	query := lb.Query{
		Key: o.key, Zone: o.zone, Filter: o.filter, Tag: p.resolver.tag,
		Tried: o.tried, Stream: o.isStream(info.FullMethodName), Header: headerFor(info.Ctx, p.policy),
		Connecting: p.connecting.ids, Seed: o.seed,
	}
	call, err := p.acquireInTime(info.Ctx, &query)
	if noneLeft := err != nil && o.tried.Len() > 0; noneLeft && o.limited.claimRound() {
		o.tried.Reset()
		call, err = p.acquireInTime(info.Ctx, &query)
	}
	if err != nil && o.limited.isRetrying() { // A status ends the call even if it would wait.
		return balancer.PickResult{}, fmt.Errorf("%w: %w", status.Error(codes.Unavailable, "not retried"), err)
	}
	if err != nil {
		return balancer.PickResult{}, p.reject(err)
	}
	conn := p.conns.get(call.Instance().ID)
	if conn == nil { // The instance has been removed, and another picker will follow.
		call.Done(lb.Outcome{Result: lb.Neutral})
		return balancer.PickResult{}, balancer.ErrNoSubConnAvailable
	}
	result, err := conn.Pick(info) // Without a ready connection, the call waits or fails.
	if err != nil {
		call.Done(lb.Outcome{Result: lb.Neutral})
		return balancer.PickResult{}, p.reject(err)
	}
	return p.resolver.startTry(info, &o.callState, call, query.Stream, result), nil
}

// reject returns the error for gRPC if no instance accepts a call.
func (p *picker) reject(err error) error {
	if errors.Is(err, registry.ErrInvalid) { // gRPC does not allow the code InvalidArgument here.
		return status.Error(codes.Internal, err.Error())
	}
	if !p.final.Load() || errors.Is(err, lb.ErrClosed) {
		return balancer.ErrNoSubConnAvailable // The call waits for the next picker.
	}
	return err
}

// forbidRetry makes the next pick of a call fail with err, which must be a status. gRPC decides
// about retries by itself, but it ends a call if the picker returns a status.
func (c *callState) forbidRetry(err error) {
	if c.finalError != nil {
		c.finalError.Store(&err)
	}
}

// retryError returns the error that [callState.forbidRetry] has stored, or nil.
func (c *callState) retryError() error {
	if c.finalError == nil || c.finalError.Load() == nil {
		return nil
	}
	return *c.finalError.Load()
}

// isStream reports whether a call of a method is a stream.
// gRPC does not tell balancers, but the interceptors and generated code know it.
func (o *callOptions) isStream(method string) bool {
	if o.stream || o.tried != nil { // Only the interceptors set tried.
		return o.stream
	}
	name := strings.Replace(strings.TrimPrefix(method, "/"), "/", ".", 1)
	d, _ := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
	m, ok := d.(protoreflect.MethodDescriptor)
	return ok && (m.IsStreamingClient() || m.IsStreamingServer())
}

// reportingPicker sees every pick, whatever the state of the connections. It records the picks and
// the calls for which no instance can be called, and adds the error of an outdated cache. It also
// gives calls their limits, and ends those that must not be retried.
type reportingPicker struct {
	balancer.Picker
	*serviceResolver
	metrics *telemetry.BalancerMetrics
	policy  *registry.Policy // can be nil
}

func (p *reportingPicker) Pick(info balancer.PickInfo) (balancer.PickResult, error) {
	o := callOptionsOf(info.Ctx)
	if err := o.retryError(); err != nil {
		return balancer.PickResult{}, err
	}
	o.trace.useTracer(info.Ctx, p.tracer)
	o.limited.configure(info, &o, p)
	picked, err := p.Picker.Pick(info)
	if err == nil {
		p.metrics.Picked(info.Ctx, p.service, nil)
		return picked, nil
	}
	waits := errors.Is(err, balancer.ErrNoSubConnAvailable)
	if !waits || o.report != nil { // Only the interceptor learns whether a call has waited in vain.
		p.record(o.report, traffic.NoInstance())
	}
	if !waits {
		p.metrics.Picked(info.Ctx, p.service, err)
		err = lb.AddCacheError(err, p.source, p.service)
	}
	return picked, err
}

// headerFor returns the metadata of a call that a policy asks for. The policy can be nil.
func headerFor(ctx context.Context, policy *registry.Policy) http.Header {
	if policy == nil || (policy.PinHeader == "" && policy.Sticky == (registry.Sticky{})) {
		return nil
	}
	md, _ := metadata.FromOutgoingContext(ctx)
	header := http.Header{}
	for _, name := range []string{policy.PinHeader, policy.Sticky.Header, "Cookie"} {
		header[http.CanonicalHeaderKey(name)] = md.Get(name)
	}
	return header
}
