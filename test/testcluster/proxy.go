package testcluster

import (
	"context"
	"errors"
	"net"
	"sync"
	"testing"

	"github.com/musterhq/muster/cluster/peer"
)

// Proxy passes TCP connections on to a target until a test blocks it. Its methods are safe for concurrent use.
type Proxy struct {
	listener net.Listener
	target   string
	cancel   context.CancelFunc
	running  sync.WaitGroup

	mu   sync.Mutex
	open chan struct{} // closed while data may pass
}

// NewProxy starts a proxy on a free port of the loopback address. It is closed after the test.
func NewProxy(t testing.TB, target string) *Proxy {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	var config net.ListenConfig
	listener, err := config.Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &Proxy{listener: listener, target: target, cancel: cancel, open: make(chan struct{})}
	close(p.open)
	p.running.Go(func() { p.accept(ctx) })
	t.Cleanup(p.close)
	return p
}

// Addr returns the address that clients connect to instead of the target's.
func (p *Proxy) Addr() string { return p.listener.Addr().String() }

// Block holds back all data in both directions, like a network that loses every packet: connections stay open, new ones
// are accepted, and neither side gets an error.
func (p *Proxy) Block() {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-p.open:
		p.open = make(chan struct{})
	default: // It is blocked already.
	}
}

// Unblock lets all data pass, also what was held back.
func (p *Proxy) Unblock() {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-p.open:
	default:
		close(p.open)
	}
}

func (p *Proxy) close() {
	p.cancel()
	_ = p.listener.Close()
	p.running.Wait()
}

func (p *Proxy) accept(ctx context.Context) {
	for {
		conn, err := p.listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err == nil {
			p.running.Go(func() { p.serve(ctx, conn) })
		}
	}
}

// serve connects to the target and copies data until one side closes its connection, or until ctx ends.
func (p *Proxy) serve(ctx context.Context, client net.Conn) {
	defer func() { _ = client.Close() }()
	if !p.waitUntilOpen(ctx) {
		return
	}
	var dialer net.Dialer
	target, err := dialer.DialContext(ctx, "tcp", p.target)
	if err != nil {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	closeBoth := func() { _, _ = client.Close(), target.Close() }
	defer context.AfterFunc(ctx, closeBoth)()
	defer closeBoth()
	var copying sync.WaitGroup
	for _, pair := range [][2]net.Conn{{client, target}, {target, client}} {
		copying.Go(func() {
			defer cancel()
			p.copy(ctx, pair[0], pair[1])
		})
	}
	copying.Wait()
}

func (p *Proxy) copy(ctx context.Context, from, to net.Conn) {
	buffer := make([]byte, 32<<10)
	for {
		n, err := from.Read(buffer)
		if !p.waitUntilOpen(ctx) {
			return
		}
		if _, writeErr := to.Write(buffer[:n]); err != nil || writeErr != nil {
			return
		}
	}
}

func (p *Proxy) waitUntilOpen(ctx context.Context) bool {
	p.mu.Lock()
	open := p.open
	p.mu.Unlock()
	select {
	case <-open:
		return true
	case <-ctx.Done():
		return false
	}
}

// ProxyNetwork connects the peer ports of nodes in the test process. It has a [Proxy] for each pair of nodes and
// direction. Gossip does not pass through it.
type ProxyNetwork struct {
	t       testing.TB
	mu      sync.Mutex
	proxies map[[2]string]*Proxy // by the peer addresses of the two nodes
}

// Isolate blocks all connections between the node with a peer address and others.
func (n *ProxyNetwork) Isolate(address string, others ...string) {
	for _, other := range others {
		n.proxy(address, other).Block()
		n.proxy(other, address).Block()
	}
}

// Heal unblocks all connections.
func (n *ProxyNetwork) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range n.proxies {
		p.Unblock()
	}
}

func (n *ProxyNetwork) proxy(from, to string) *Proxy {
	n.mu.Lock()
	defer n.mu.Unlock()
	pair := [2]string{from, to}
	if n.proxies[pair] == nil {
		n.proxies[pair] = NewProxy(n.t, to)
	}
	return n.proxies[pair]
}

// nodeNetwork is the [ProxyNetwork] as used by the node with a peer address.
type nodeNetwork struct {
	peer.TCP
	network *ProxyNetwork
	address string
}

func (n nodeNetwork) Dial(ctx context.Context, address string) (net.Conn, error) {
	return n.TCP.Dial(ctx, n.network.proxy(n.address, address).Addr())
}
