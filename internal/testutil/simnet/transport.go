package simnet

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/musterhq/muster/internal/concurrent"
)

// The ports of a node.
const (
	PeerPort   = 7301
	GossipPort = 7302
)

func address(host string, port int) *net.TCPAddr {
	return &net.TCPAddr{IP: net.ParseIP(host), Port: port}
}

// Transport connects one process to the network. It implements [peer.Network] and [memberlist.Transport].
type Transport struct {
	network *Network
	host    string
	packets chan *memberlist.Packet
	gossip  *listener
	closed  bool // guarded by the network's mutex
}

// NewTransport connects a process on a host, and opens its gossip port.
func (n *Network) NewTransport(host string) *Transport {
	t := &Transport{network: n, host: host, packets: make(chan *memberlist.Packet, 256)}
	t.gossip = t.listen(address(host, GossipPort))
	return t
}

// Disconnect ends all connections of a process that was killed. After a crash without notice, like a power failure, the
// other hosts notice only when their connections time out.
func (t *Transport) Disconnect(silent bool) {
	n := t.network
	n.mu.Lock()
	defer n.mu.Unlock()
	t.closed = true
	for _, l := range n.listeners {
		if l.transport == t {
			l.close()
		}
	}
	delay, err := time.Millisecond, errReset
	if silent {
		delay, err = connectionTimeout, errTimeout
	}
	for s := range n.streams {
		switch t.host {
		case s.link.to:
			s.fail(errReset)
		case s.link.from:
			s.orphaned = true
			time.AfterFunc(delay, func() {
				n.mu.Lock()
				defer n.mu.Unlock()
				s.fail(err)
			})
		}
	}
}

// listener is a [net.Listener].
type listener struct {
	transport *Transport
	address   *net.TCPAddr
	conns     chan net.Conn
	closed    chan struct{}
	once      sync.Once
}

func (t *Transport) listen(at *net.TCPAddr) *listener {
	t.network.mu.Lock()
	defer t.network.mu.Unlock()
	l := &listener{transport: t, address: at, conns: make(chan net.Conn, 64), closed: make(chan struct{})}
	t.network.listeners[at.String()] = l
	return l
}

func (l *listener) Addr() net.Addr { return l.address }

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.transport.network.mu.Lock()
	defer l.transport.network.mu.Unlock()
	l.close()
	return nil
}

// close closes the listener. The network must be locked.
func (l *listener) close() {
	if listeners := l.transport.network.listeners; listeners[l.address.String()] == l {
		delete(listeners, l.address.String())
	}
	l.once.Do(func() { close(l.closed) })
}

// Listen implements [peer.Network].
func (t *Transport) Listen(_ context.Context, address string) (net.Listener, error) {
	at, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		return nil, err
	}
	return t.listen(at), nil
}

// Dial implements [peer.Network]. While one of the two links is cut, it waits until ctx ends.
func (t *Transport) Dial(ctx context.Context, address string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	for t.network.dropsDial(t.host, host) {
		if !concurrent.Sleep(ctx, time.Second) { // TCP tries again.
			return nil, fmt.Errorf("dial %s: %w", address, ctx.Err())
		}
	}
	if !t.network.pass(ctx, t.host, host) || !t.network.pass(ctx, host, t.host) {
		return nil, fmt.Errorf("dial %s: %w", address, ctx.Err())
	}
	return t.connect(host, address)
}

// pass waits until a packet has passed a link. It returns false if ctx ends first.
func (n *Network) pass(ctx context.Context, from, to string) bool {
	for {
		n.mu.Lock()
		l := n.link(from, to)
		cut, healing, delay := l.cuts > 0, l.healing, n.segment(l)
		n.mu.Unlock()
		if !cut {
			return concurrent.Sleep(ctx, delay)
		}
		select {
		case <-healing:
		case <-ctx.Done():
			return false
		}
	}
}

func (t *Transport) connect(host, to string) (net.Conn, error) {
	n := t.network
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.listeners[to]
	switch {
	case t.closed:
		return nil, errTimeout
	case l == nil || len(l.conns) == cap(l.conns):
		return nil, fmt.Errorf("dial %s: %w", to, errRefused)
	}
	there, back := n.newStream(t.host, host), n.newStream(host, t.host)
	there.toPort = true
	local := address(t.host, 40000)
	l.conns <- &conn{in: there, out: back, local: l.address, remote: local}
	return &conn{in: back, out: there, local: local, remote: l.address}, nil
}

// FinalAdvertiseAddr implements [memberlist.Transport].
func (t *Transport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return net.ParseIP(t.host), GossipPort, nil
}

// WriteTo sends a packet. It may be lost, and packets may overtake each other.
func (t *Transport) WriteTo(b []byte, to string) (time.Time, error) {
	now := time.Now()
	host, _, err := net.SplitHostPort(to)
	if err != nil {
		return now, err
	}
	n := t.network
	n.mu.Lock()
	defer n.mu.Unlock()
	delay, lost := n.packet(n.link(t.host, host))
	lost = lost || n.drops(packet{from: t.host, to: host, toPort: true, bytes: len(b)})
	if lost || t.closed {
		return now, nil
	}
	packet := &memberlist.Packet{
		Buf: append([]byte(nil), b...), From: address(t.host, GossipPort), Timestamp: now.Add(delay),
	}
	time.AfterFunc(delay, func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		if l := n.listeners[to]; l != nil {
			select {
			case l.transport.packets <- packet:
			default:
			}
		}
	})
	return now, nil
}

// PacketCh implements [memberlist.Transport].
func (t *Transport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// DialTimeout implements [memberlist.Transport].
func (t *Transport) DialTimeout(address string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return t.Dial(ctx, address)
}

// StreamCh implements [memberlist.Transport].
func (t *Transport) StreamCh() <-chan net.Conn { return t.gossip.conns }

// Shutdown implements [memberlist.Transport].
func (t *Transport) Shutdown() error { return t.gossip.Close() }
