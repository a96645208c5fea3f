package grpcresolver

import (
	"fmt"
	"maps"
	"sync"
	"time"

	"go.opentelemetry.io/otel"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/base"
	"google.golang.org/grpc/balancer/pickfirst"
	"google.golang.org/grpc/connectivity"

	"github.com/musterhq/muster/internal/client/telemetry"
	"github.com/musterhq/muster/internal/lb/roster"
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

// Build implements [balancer.Builder].
func (balancerBuilder) Build(cc balancer.ClientConn, opts balancer.BuildOptions) balancer.Balancer {
	// DialOptions selects this balancer for any target. The others get gRPC's default.
	if opts.Target.URL.Scheme != Scheme {
		return balancer.Get(pickfirst.Name).Build(cc, opts)
	}
	return &clientBalancer{
		ClientConn:  cc,
		options:     opts,
		pickers:     connectionPickers{byID: map[string]balancer.Picker{}},
		connections: map[string]*connection{},
		unready:     map[string]*connection{},
	}
}

const (
	// batchDelay is how long a new connection may wait for others before gRPC gets a new picker.
	// Creating a picker takes time in proportion to the connections that are not ready, so one for
	// each of a thousand new connections would use much CPU time. It is also the interval at which
	// calls that wait for a connection pick again.
	batchDelay = 10 * time.Millisecond

	// smallService is the number of ready connections up to which each change is published
	// immediately.
	smallService = 16
)

// clientBalancer is the balancer of one gRPC client. It stands between gRPC and the balancers of
// the connections: it passes on the resolver's updates, and creates pickers for the ready
// connections.
type clientBalancer struct {
	balancer.ClientConn // for the balancers of the connections, except for NewSubConn
	options             balancer.BuildOptions
	pickers             connectionPickers

	mu           sync.Mutex // guards the fields below
	closed       bool
	lb           *lb.Balancer // nil until the resolver has sent instances
	service      *lb.Service
	metrics      *telemetry.BalancerMetrics
	resolver     *serviceResolver
	picker       *picker                // the last one; can be nil
	emptyErr     error                  // why there are no instances
	policy       *registry.Policy       // can be nil
	endpoints    endpoints              // only UpdateClientConnState writes them, so it reads them without the lock
	connections  map[string]*connection // by instance ID
	unready      map[string]*connection // those of them that are not ready
	connecting   connecting
	resolving    bool // during UpdateClientConnState, which publishes only at its end
	publishIsDue bool // whether a delayed publish is scheduled
	publishedAt  time.Time
	publishedLen int // ready connections in the last picker
}

// UpdateClientConnState implements [balancer.Balancer].
func (b *clientBalancer) UpdateClientConnState(s balancer.ClientConnState) error {
	state, ok := s.ResolverState.Attributes.Value(stateKey{}).(*resolverState)
	if !ok {
		return fmt.Errorf("balancer %q requires the resolver from package grpcresolver: %w",
			balancerName, balancer.ErrBadResolverState)
	}
	if err := b.beginUpdate(state.resolver); err != nil {
		return err
	}
	b.updateConnections(&state.endpoints)

	b.mu.Lock()
	defer b.mu.Unlock()
	b.resolving = false
	b.endpoints = state.endpoints
	b.emptyErr = state.emptyErr
	b.policy = state.policy
	b.reportUnreachable()
	b.publish()
	return nil
}

func (b *clientBalancer) beginUpdate(r *serviceResolver) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.resolver == nil {
		if err := b.start(r); err != nil {
			return err
		}
	}
	b.resolving = true
	return nil
}

// ResolverError does nothing, because the last instances stay in use.
func (b *clientBalancer) ResolverError(error) {}

// ExitIdle does nothing, because no connection stays idle.
func (b *clientBalancer) ExitIdle() {}

// UpdateSubConnState is never called, because each connection has a listener.
func (b *clientBalancer) UpdateSubConnState(balancer.SubConn, balancer.SubConnState) {}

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

// connectionChanged publishes the new state immediately, unless it only adds a few connections to
// many. The caller must hold b.mu.
func (b *clientBalancer) connectionChanged(readyBefore int) {
	b.reportUnreachable()
	ready := b.ready()
	canWait := ready >= readyBefore && ready > smallService && ready < 2*b.publishedLen
	if canWait && time.Since(b.publishedAt) < batchDelay {
		b.publishSoon()
	} else {
		b.publish()
	}
}

// reportUnreachable tells the resolver which connections have failed. The caller must hold b.mu.
func (b *clientBalancer) reportUnreachable() {
	var unreachable []*registry.Instance
	for _, c := range b.unready {
		if c.hasFailed() {
			unreachable = append(unreachable, c.instance)
		}
	}
	b.resolver.setUnreachable(unreachable)
}

// retirePicker lets calls wait for the next picker instead of failing. The caller must hold b.mu.
func (b *clientBalancer) retirePicker() {
	if b.picker != nil {
		b.picker.final.Store(false)
	}
}

// publish passes the state of the connections to gRPC. The caller must hold b.mu.
func (b *clientBalancer) publish() {
	b.retirePicker()
	b.updateInstances()
	var s balancer.State
	switch {
	case b.emptyErr != nil:
		s = balancer.State{ConnectivityState: connectivity.TransientFailure, Picker: base.NewErrPicker(b.emptyErr)}
	case b.ready() == 0:
		s = b.stateWithoutReady()
	default:
		b.picker = newPicker(b)
		s = balancer.State{ConnectivityState: connectivity.Ready, Picker: b.picker}
	}
	s.Picker = &reportingPicker{s.Picker, b.resolver, b.metrics, b.policy}
	b.ClientConn.UpdateState(s)
	b.publishedAt = time.Now()
	b.publishedLen = b.ready()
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
		if !b.closed && !b.resolving {
			b.publish()
		}
	})
}

// updateInstances passes the instances to the [lb.Balancer]. Those without a ready connection are
// unhealthy, unless calls wait for them. The caller must hold b.mu.
func (b *clientBalancer) updateInstances() {
	b.updateConnecting()
	irreplaceable := b.irreplaceableInstances()
	var unusable []*registry.Instance
	for id, c := range b.unready {
		if isAwaited := b.connecting.ids[id] || irreplaceable[id]; !isAwaited {
			unusable = append(unusable, c.unhealthy())
		}
	}
	b.service.SetSnapshot(roster.Snapshot{Instances: b.endpoints.instances.With(nil, unusable), Policy: b.policy})
}

// Close implements [balancer.Balancer].
func (b *clientBalancer) Close() {
	b.mu.Lock()
	b.closed = true
	b.mu.Unlock()
	b.updateConnections(&endpoints{})
	if b.lb != nil {
		_ = b.lb.Close()
		b.metrics.Close()
	}
}
