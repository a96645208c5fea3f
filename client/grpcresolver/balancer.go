package grpcresolver

import (
	"fmt"
	"maps"
	"sync"
	"time"

	"go.opentelemetry.io/otel"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/base"
	"google.golang.org/grpc/balancer/endpointsharding"
	"google.golang.org/grpc/balancer/pickfirst"
	"google.golang.org/grpc/connectivity"

	"github.com/musterhq/muster/internal/client/telemetry"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/mtls"
	"github.com/musterhq/muster/registry"
)

// balancerName is the name of the balancer in a gRPC service config. The resolver selects it.
const balancerName = "muster"

// gRPC allows registering a balancer only during initialization. Clients with other targets than
// muster:/// are not affected.
var _ = func() bool { balancer.Register(balancerBuilder{}); return true }()

type balancerBuilder struct{}

func (balancerBuilder) Name() string { return balancerName }

// Build lets a pick_first balancer of gRPC manage the connection to each instance.
func (balancerBuilder) Build(cc balancer.ClientConn, opts balancer.BuildOptions) balancer.Balancer {
	pickFirst := balancer.Get(pickfirst.Name)
	// DialOptions selects this balancer for any target. The others get gRPC's default.
	if opts.Target.URL.Scheme != Scheme {
		return pickFirst.Build(cc, opts)
	}
	b := &clientBalancer{ClientConn: cc, options: opts}
	b.Balancer = endpointsharding.NewBalancer(b, opts, pickFirst.Build, endpointsharding.Options{})
	return b
}

const (
	// batchDelay is how long a new connection may wait for others before gRPC gets a new picker.
	// Creating a picker takes time in proportion to the number of instances, so one for each of a
	// thousand new connections would use much CPU time. It is also the interval at which calls that
	// wait for a connection pick again.
	batchDelay = 10 * time.Millisecond

	// smallService is the number of ready connections up to which each change is published
	// immediately.
	smallService = 16
)

// clientBalancer is the balancer of one gRPC client. It stands between gRPC and the balancers of
// the connections: it passes on the resolver's updates, and creates pickers for the ready
// connections.
type clientBalancer struct {
	balancer.ClientConn // for the balancers of the connections, except for UpdateState and NewSubConn
	balancer.Balancer   // of the connections
	options             balancer.BuildOptions

	mu           sync.Mutex // guards the fields below
	closed       bool
	lb           *lb.Balancer // nil until the resolver has sent instances
	service      *lb.Service
	metrics      *telemetry.BalancerMetrics
	resolver     *serviceResolver
	picker       *picker          // the last one; can be nil
	emptyErr     error            // why there are no instances
	policy       *registry.Policy // can be nil
	connecting   connecting
	resolving    bool // during UpdateClientConnState
	state        connState
	publishIsDue bool // whether a delayed publish is scheduled
	publishedAt  time.Time
	publishedLen int // ready connections in the last picker
}

// connState is the last state that the connections have reported.
type connState struct {
	balancer.State
	children []endpointsharding.ChildState
	ready    int
}

// UpdateClientConnState implements [balancer.Balancer].
// During the call, the connections call UpdateState.
func (b *clientBalancer) UpdateClientConnState(s balancer.ClientConnState) error {
	state, ok := s.ResolverState.Attributes.Value(stateKey{}).(*resolverState)
	if !ok {
		return fmt.Errorf("balancer %q requires the resolver from package grpcresolver: %w",
			balancerName, balancer.ErrBadResolverState)
	}
	s.ResolverState.Endpoints = state.endpoints // With HTTPS_PROXY, gRPC has replaced them with the proxy.
	if err := b.beginUpdate(state); err != nil {
		return err
	}
	defer func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.resolving = false
	}()
	return b.Balancer.UpdateClientConnState(balancer.ClientConnState{
		ResolverState: pickfirst.EnableHealthListener(s.ResolverState), // for healthCheckConfig in the service config
	})
}

func (b *clientBalancer) beginUpdate(state *resolverState) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.resolver == nil {
		if err := b.start(state.resolver); err != nil {
			return err
		}
	}
	b.emptyErr = state.emptyErr
	b.policy = state.policy
	b.resolving = true
	return nil
}

// start creates the [lb.Balancer] and its metrics at the first update. The caller must hold b.mu.
func (b *clientBalancer) start(r *serviceResolver) error {
	// The balancer has no events until it has instances, and b.metrics is set by then.
	balancing, err := r.options.newBalancer(func(e lb.Event) { b.metrics.BalancerChanged(e) })
	if err != nil {
		return err
	}
	service := balancing.Service(r.service)
	services := maps.All(map[string]*lb.Service{r.service: service})
	b.metrics, err = telemetry.NewBalancerMetrics(otel.GetMeterProvider(), mtls.IdentityOf(r.source), services)
	if err != nil {
		_ = balancing.Close()
		return err
	}
	b.lb = balancing
	b.service = service
	b.resolver = r
	return nil
}

// UpdateState is called for each change of a connection.
// A new state is published immediately, unless it only adds a few connections to many.
func (b *clientBalancer) UpdateState(s balancer.State) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return
	}
	next := connState{State: s, children: endpointsharding.ChildStatesFromPicker(s.Picker)}
	var unreachable []*registry.Instance
	for _, c := range next.children {
		switch c.State.ConnectivityState {
		case connectivity.Ready:
			next.ready++
		case connectivity.TransientFailure:
			unreachable = append(unreachable, instanceOf(c.Endpoint))
		}
	}
	if b.resolver != nil {
		b.resolver.setUnreachable(unreachable)
	}
	canWait := s.ConnectivityState == connectivity.Ready && next.ready >= b.state.ready &&
		next.ready > smallService && next.ready < 2*b.publishedLen
	b.state = next
	if b.resolving || !canWait || time.Since(b.publishedAt) >= batchDelay {
		b.publish()
	} else {
		b.publishSoon()
	}
}

// publish passes the state of the connections to gRPC. The caller must hold b.mu.
func (b *clientBalancer) publish() {
	if b.picker != nil {
		b.picker.final.Store(false)
	}
	if b.lb != nil {
		b.updateInstances()
	}
	s := b.state.State // Unless it is ready, its picker lets calls wait or fail.
	switch {
	case b.emptyErr != nil:
		s = balancer.State{ConnectivityState: connectivity.TransientFailure, Picker: base.NewErrPicker(b.emptyErr)}
	case s.ConnectivityState == connectivity.Ready:
		b.picker = newPicker(b, b.state.children)
		s.Picker = b.picker
	}
	if b.resolver != nil {
		s.Picker = &reportingPicker{s.Picker, b.resolver, b.metrics, b.policy}
	}
	b.ClientConn.UpdateState(s)
	b.publishedAt = time.Now()
	b.publishedLen = b.state.ready
}

// publishSoon publishes the state again after [batchDelay], unless that is already scheduled.
// The caller must hold b.mu.
func (b *clientBalancer) publishSoon() {
	if b.publishIsDue {
		return
	}
	b.publishIsDue = true
	time.AfterFunc(batchDelay, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.publishIsDue = false
		if !b.closed {
			b.publish()
		}
	})
}

// updateInstances passes the instances to the [lb.Balancer]. Those without a ready connection are
// unhealthy, unless calls wait for them. The caller must hold b.mu.
func (b *clientBalancer) updateInstances() {
	b.updateConnecting()
	irreplaceable := b.irreplaceableInstances()
	instances := make([]registry.Instance, len(b.state.children))
	for n, c := range b.state.children {
		instances[n] = *instanceOf(c.Endpoint)
		isAwaited := b.connecting.ids[instances[n].ID] || irreplaceable[instances[n].ID]
		if c.State.ConnectivityState != connectivity.Ready && !isAwaited {
			// With Expired, the balancer could keep it in use.
			instances[n].Status = registry.Unhealthy
			instances[n].Expired = false
		}
	}
	b.service.SetSnapshot(registry.Snapshot{Instances: instances, Policy: b.policy})
}

func (b *clientBalancer) Close() {
	b.Balancer.Close()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	if b.lb != nil {
		_ = b.lb.Close()
		b.metrics.Close()
	}
}
