package mesh

import (
	"net"
	"net/http"
	"strconv"
	"sync"

	"github.com/musterhq/muster/registry"
)

// endpoint is the address of an instance.
type endpoint struct {
	service, address string
	port             int
}

func endpointOf(i *registry.Instance) endpoint { return endpoint{i.Service, i.Address, i.Port} }

// pool holds the connections to one instance. Its transport dials the instance for every host. So the URL, the Host
// header and the TLS server name can be those of the service.
type pool struct {
	address   string // host:port
	transport *http.Transport
	conns     connSet

	mu      sync.Mutex
	tries   int           // tries that have not ended
	waiting int           // tries that wait for a response
	removed bool          // whether the instance was removed; there are no new tries then
	idle    chan struct{} // closed when no try waits for a response any more; nil unless the instance was removed
}

// responded records that a try has got a response or failed.
func (p *pool) responded() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiting--
	if p.waiting == 0 && p.idle != nil {
		close(p.idle)
	}
}

// release ends a try. If the instance was removed, the last try closes the connections.
func (p *pool) release() {
	p.mu.Lock()
	p.tries--
	last := p.tries == 0 && p.removed
	p.mu.Unlock()
	if last {
		p.close()
	}
}

// remove closes the idle connections now, and the others when the last try has ended. It returns a channel that is
// closed when no try waits for a response any more, or nil if none does.
func (p *pool) remove() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.removed = true
	if p.waiting > 0 {
		p.idle = make(chan struct{})
	}
	if p.tries > 0 {
		p.transport.CloseIdleConnections()
	} else {
		p.close()
	}
	return p.idle
}

func (p *pool) close() {
	p.transport.CloseIdleConnections() // This closes HTTP/2 connections gracefully.
	p.conns.close()
}

// pools holds the pools of a transport. It is safe for concurrent use.
type pools struct {
	base *http.Transport // only copied, never used

	mu        sync.RWMutex
	pools     map[endpoint]*pool
	instances map[string]map[endpoint]bool // by service, for services that are watched
}

func newPools(base *http.Transport) *pools {
	return &pools{base: base, pools: map[endpoint]*pool{}, instances: map[string]map[endpoint]bool{}}
}

// acquire returns the pool of an instance for a try, which must release it. It returns nil if the instance was removed.
func (p *pools) acquire(e endpoint) *pool {
	start := func(c *pool) *pool {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.tries++
		c.waiting++
		return c
	}
	p.mu.RLock()
	if c := p.pools[e]; c != nil {
		defer p.mu.RUnlock()
		return start(c)
	}
	p.mu.RUnlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	if known := p.instances[e.service]; known != nil && !known[e] {
		return nil
	}
	c := p.pools[e]
	if c == nil {
		c = &pool{address: net.JoinHostPort(e.address, strconv.Itoa(e.port))}
		c.transport = newInstanceTransport(p.base, c.address, &c.conns)
		p.pools[e] = c
	}
	return start(c)
}

// update removes the pools of a service whose instances are not in the list any more. It returns the channels of
// [pool.remove]. If the service is watched, [pools.acquire] refuses instances that are not in the last list.
func (p *pools) update(service string, instances []registry.Instance, watched bool) (idle []<-chan struct{}) {
	known := make(map[endpoint]bool, len(instances))
	for n := range instances {
		if i := &instances[n]; !watched || i.Discoverable() {
			known[endpointOf(i)] = true
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if watched {
		p.instances[service] = known
	} else {
		delete(p.instances, service)
	}
	for e, c := range p.pools {
		if e.service == service && !known[e] {
			delete(p.pools, e)
			if ch := c.remove(); ch != nil {
				idle = append(idle, ch)
			}
		}
	}
	return idle
}

func (p *pools) closeIdle() {
	p.mu.RLock()
	defer p.mu.RUnlock()
	for _, c := range p.pools {
		c.transport.CloseIdleConnections()
	}
}

func (p *pools) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.pools {
		c.remove()
	}
	clear(p.pools)
}
