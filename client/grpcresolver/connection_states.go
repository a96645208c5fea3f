package grpcresolver

import (
	"sync"

	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/base"
	"google.golang.org/grpc/balancer/pickfirst"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/resolver"

	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/registry"
)

// gRPC's package endpointsharding has the same job as this file, but it visits all connections for
// each change of one.

// connection is the connection to one instance. A pick_first balancer of gRPC manages it, which
// must not be called with the lock of the parent, because it calls UpdateState.
type connection struct {
	balancer.ClientConn // the parent, except for UpdateState
	parent              *clientBalancer
	pickFirst           balancer.Balancer

	// Guarded by parent.mu.
	instance    *registry.Instance
	asUnhealthy *registry.Instance // see [connection.unhealthy]; can be nil
	state       balancer.State
}

// unhealthy returns the instance as one that gets no calls. The result stays the same as long as
// the instance does, so that the [lb.Balancer] sees no change. The caller must hold c.parent.mu.
func (c *connection) unhealthy() *registry.Instance {
	if c.asUnhealthy == nil {
		c.asUnhealthy = new(*c.instance)
		c.asUnhealthy.Status = registry.Unhealthy
		c.asUnhealthy.Expired = false // With Expired, the balancer could keep it in use.
	}
	return c.asUnhealthy
}

// connectionPickers holds the latest picker of each connection. It is safe for concurrent use.
type connectionPickers struct {
	mu   sync.RWMutex
	byID map[string]balancer.Picker
}

// get returns nil if an instance has no connection.
func (p *connectionPickers) get(id string) balancer.Picker {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.byID[id]
}

// set replaces a picker. A nil picker removes it.
func (p *connectionPickers) set(id string, picker balancer.Picker) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if picker == nil {
		delete(p.byID, id)
	} else {
		p.byID[id] = picker
	}
}

// UpdateState implements [balancer.ClientConn].
func (c *connection) UpdateState(s balancer.State) {
	b := c.parent
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed || b.connections[c.instance.ID] != c {
		return
	}
	if s.ConnectivityState == connectivity.Idle {
		go c.pickFirst.ExitIdle()
	}
	readyBefore := b.ready()
	b.setState(c, s)
	if !b.resolving {
		b.connectionChanged(readyBefore)
	}
}

// setState records the state of a connection. The caller must hold b.mu, and publish later.
func (b *clientBalancer) setState(c *connection, s balancer.State) {
	b.retirePicker() // It shares b.pickers, and must not fail a call with the error of this connection.
	id := c.instance.ID
	c.state = s
	b.pickers.set(id, s.Picker)
	if s.ConnectivityState == connectivity.Ready {
		delete(b.unready, id)
	} else {
		b.unready[id] = c
	}
}

func (c *connection) hasFailed() bool {
	return c.state.ConnectivityState == connectivity.TransientFailure
}

// ready returns the number of ready connections. The caller must hold b.mu.
func (b *clientBalancer) ready() int { return len(b.connections) - len(b.unready) }

// stateWithoutReady returns the state of the client while no connection is ready. Its picker lets
// calls wait, unless all connections have failed. The caller must hold b.mu.
func (b *clientBalancer) stateWithoutReady() balancer.State {
	state := waitingState()
	for _, c := range b.unready {
		if !c.hasFailed() {
			return waitingState()
		}
		state = c.state
	}
	return state
}

func waitingState() balancer.State {
	return balancer.State{
		ConnectivityState: connectivity.Connecting,
		Picker:            base.NewErrPicker(balancer.ErrNoSubConnAvailable),
	}
}

// updateConnections opens, updates and closes connections, so that each endpoint has one.
func (b *clientBalancer) updateConnections(next *endpoints) {
	removed, updated := next.since(&b.endpoints)
	for _, id := range removed {
		b.closeConnection(id)
	}
	for _, i := range updated {
		// Only an update without addresses causes an error.
		_ = b.connectionTo(i).pickFirst.UpdateClientConnState(balancer.ClientConnState{
			// The listener is for healthCheckConfig in the service config.
			ResolverState: pickfirst.EnableHealthListener(resolver.State{
				Endpoints: []resolver.Endpoint{endpointOf(i, next.mutualTLS)},
			}),
		})
	}
}

// connectionTo returns the connection for the latest version of an instance.
func (b *clientBalancer) connectionTo(i *registry.Instance) *connection {
	if old := b.endpoints.instances.Find(i.ID); old != nil && roster.AddressOf(old) != roster.AddressOf(i) {
		b.closeConnection(i.ID) // If it has failed, it would stay so until the new address is ready.
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	c := b.connections[i.ID]
	if c == nil {
		c = &connection{ClientConn: b, parent: b, instance: i}
		c.pickFirst = balancer.Get(pickfirst.Name).Build(c, b.options)
		b.connections[i.ID] = c
		b.setState(c, waitingState())
	}
	c.instance = i
	c.asUnhealthy = nil
	return c
}

func (b *clientBalancer) closeConnection(id string) {
	b.mu.Lock()
	c := b.connections[id]
	delete(b.connections, id)
	delete(b.unready, id)
	b.pickers.set(id, nil)
	b.mu.Unlock()
	c.pickFirst.Close()
}
