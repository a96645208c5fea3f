package mesh

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/mtls"
	"github.com/musterhq/muster/registry"
)

// endpoint is the address of an instance.
type endpoint struct {
	address  string
	port     int
	identity bool
}

func endpointOf(i *registry.Instance) endpoint { return endpoint{i.Address, i.Port, i.Identity} }

// pool holds the connections to one instance. Its transport dials the instance for every host. So
// the URL, the Host header and the TLS server name can be those of the service.
type pool struct {
	endpoint   endpoint
	address    string // host:port
	transport  *http.Transport
	generation int // of the identity; see [mtls.Identity.Generation]
	responses  atomic.Int64
	closeAll   context.CancelFunc // closes all connections, also those that are opened later

	mu          sync.Mutex
	tries       int    // tries that have not ended
	waiting     int    // tries that wait for a response
	removed     bool   // whether the instance was removed; there are no new tries then
	acknowledge func() // acknowledges the removal when no try waits any more; can be nil
}

// newPool returns a pool with a copy of base that uses no proxy. id is that of the caller, or nil.
func newPool(base *http.Transport, id *mtls.Identity, service string, e endpoint) *pool {
	open, closeAll := context.WithCancel(context.Background())
	t, address := base.Clone(), net.JoinHostPort(e.address, strconv.Itoa(e.port))
	p := &pool{endpoint: e, address: address, transport: t, generation: id.Generation(), closeAll: closeAll}
	detach(t)
	t.Proxy = nil
	dial, dialTLS := dialFuncs(base)
	if id != nil && e.identity {
		dial = p.secure(id, service, dial)
	} else if dialTLS != nil {
		t.DialTLSContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return dialTLS(ctx, network, address)
		}
	}
	t.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
		c, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &pooledConn{Conn: c, leavePool: context.AfterFunc(open, func() { _ = c.Close() })}, nil
	}
	return p
}

// close closes all connections. [http.Transport] can't do that: an HTTP/2 connection whose last
// request was canceled is not idle yet, nor is a connection that is still being dialed.
func (p *pool) close() {
	p.transport.CloseIdleConnections() // This closes HTTP/2 connections gracefully.
	p.closeAll()
}

// pools holds the pools of a transport. It is safe for concurrent use.
type pools struct {
	base     *http.Transport // only copied, never used
	cache    lb.Cache        // nil unless the source is one
	identity *mtls.Identity  // can be nil

	mu       sync.Mutex
	services map[string]map[endpoint]*pool // the instances that can be called; a pool is nil until it is needed
}

// acquire returns the pool of an instance for a try, which must release it.
// It returns nil if the instance was removed.
func (p *pools) acquire(service string, e endpoint) *pool {
	p.mu.Lock()
	defer p.mu.Unlock()
	c, known := p.services[service][e]
	if !known {
		return nil
	}
	if c != nil && c.generation != p.identity.Generation() {
		c.remove(nil, service)
		c = nil
	}
	if c == nil {
		c = newPool(p.base, p.identity, service, e)
		p.services[service][e] = c
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tries++
	c.waiting++
	return c
}

// update sets the instances of a service, and removes the pools of those that can no longer be
// called.
func (p *pools) update(service string, instances []registry.Instance) {
	p.mu.Lock()
	defer p.mu.Unlock()
	old, next := p.services[service], make(map[endpoint]*pool, len(instances))
	for n := range instances {
		if e := endpointOf(&instances[n]); instances[n].Discoverable() {
			next[e] = old[e]
		}
	}
	if p.services[service] = next; len(next) == 0 {
		delete(p.services, service)
	}
	for e, c := range old {
		if c != next[e] {
			c.remove(p.cache, service)
		}
	}
}

// replace lets later tries of an instance use new connections. Running tries keep theirs.
func (p *pools) replace(service string, c *pool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.services[service][c.endpoint] == c {
		p.services[service][c.endpoint] = nil
		c.remove(nil, service)
	}
}

func (p *pools) closeIdle() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, service := range p.services {
		for _, c := range service {
			if c != nil {
				c.transport.CloseIdleConnections()
			}
		}
	}
}

// pooledConn is a connection that is closed with its pool.
type pooledConn struct {
	net.Conn
	leavePool func() bool
	written   atomic.Int64 // in bytes
}

func (c *pooledConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.written.Add(int64(n))
	return n, err
}

func (c *pooledConn) Close() error {
	c.leavePool()
	return c.Conn.Close()
}

// NetConn returns the connection that the base transport has dialed, for the hooks of package
// httptrace.
func (c *pooledConn) NetConn() net.Conn { return c.Conn }

func (c *pooledConn) CloseWrite() error { return closeWrite(c.Conn) }

// closeWrite closes the sending side of a connection.
func closeWrite(conn io.Writer) error {
	if c, ok := conn.(interface{ CloseWrite() error }); ok {
		return c.CloseWrite()
	}
	return fmt.Errorf("CloseWrite: %w", http.ErrNotSupported)
}

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// dialFuncs returns the functions that a transport dials with.
// dialTLS is nil if net/http does the TLS handshake.
//
//nolint:staticcheck // Dial and DialTLS are deprecated, but net/http still uses them.
func dialFuncs(t *http.Transport) (dial, dialTLS dialFunc) {
	dial, dialTLS = t.DialContext, t.DialTLSContext
	if dial == nil && t.Dial != nil {
		dial = func(_ context.Context, network, address string) (net.Conn, error) { return t.Dial(network, address) }
	}
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	if dialTLS == nil && t.DialTLS != nil {
		dialTLS = func(_ context.Context, network, address string) (net.Conn, error) {
			return t.DialTLS(network, address)
		}
	}
	return dial, dialTLS
}

// detach gives the clone of a transport its own HTTP/2 connections, unless HTTP/2 is disabled.
func detach(t *http.Transport) {
	if t.TLSClientConfig != nil { // net/http changes this list in place.
		t.TLSClientConfig.NextProtos = slices.Clone(t.TLSClientConfig.NextProtos)
	}
	if t.TLSNextProto == nil {
		t.ForceAttemptHTTP2 = true // By default, net/http does not use HTTP/2 with custom dial functions.
	}
	// These functions add connections to the HTTP/2 pool of the original, for example after
	// http2.ConfigureTransports. That pool keeps one connection for each host, so all calls to a
	// service would go to one instance.
	if t.TLSNextProto["h2"] != nil {
		delete(t.TLSNextProto, "h2")
		delete(t.TLSNextProto, "unencrypted_http2")
		if t.Protocols == nil {
			t.Protocols = new(http.Protocols)
			t.Protocols.SetHTTP1(true)
			t.Protocols.SetHTTP2(true)
		}
	}
}

// defaultBase returns a transport like [http.DefaultTransport], but with more idle connections for
// each host: all calls to a service share a few instances.
func defaultBase() *http.Transport {
	return &http.Transport{
		Proxy:                 http.ProxyFromEnvironment,
		DialContext:           (&net.Dialer{Timeout: 30 * time.Second, KeepAlive: 30 * time.Second}).DialContext,
		ForceAttemptHTTP2:     true,
		MaxIdleConnsPerHost:   128,
		IdleConnTimeout:       90 * time.Second,
		TLSHandshakeTimeout:   10 * time.Second,
		ExpectContinueTimeout: time.Second,
	}
}
