// Package memnet implements an in-memory network. Tests that run in virtual time require it,
// because the virtual clock does not advance while a goroutine is blocked on a real socket.
package memnet

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"syscall"
)

// Network connects clients and listeners with [net.Pipe], which has no buffer. The zero value is ready to use. Tests
// can share a network, because it never uses an address twice. It is safe for concurrent use.
type Network struct {
	listeners sync.Map // by address
	last      atomic.Uint32
}

// Listen returns a listener with a new address. It is a loopback address, so that clients use no proxy.
func (n *Network) Listen() net.Listener {
	number := n.last.Add(1)
	l := &listener{
		address: &net.TCPAddr{IP: net.IPv4(127, byte(number>>16), byte(number>>8), byte(number)), Port: 8080},
		conns:   make(chan net.Conn), closed: make(chan struct{}),
	}
	n.listeners.Store(l.address.String(), l)
	return l
}

// NewServer is like [httptest.NewServer].
func (n *Network) NewServer(h http.Handler) *httptest.Server {
	s := &httptest.Server{Listener: n.Listen(), Config: &http.Server{Handler: h}}
	s.Start()
	return s
}

// DialContext connects to a listener. The error is [syscall.ECONNREFUSED] if there is none.
func (n *Network) DialContext(ctx context.Context, _, address string) (net.Conn, error) {
	found, ok := n.listeners.Load(address)
	if !ok {
		return nil, syscall.ECONNREFUSED
	}
	l := found.(*listener)
	client, server := net.Pipe()
	select {
	case l.conns <- server:
		return conn{client, l.address}, nil
	case <-l.closed:
		return nil, syscall.ECONNREFUSED
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

type conn struct {
	net.Conn
	remote net.Addr
}

func (c conn) RemoteAddr() net.Addr { return c.remote }

type listener struct {
	address net.Addr
	conns   chan net.Conn
	closed  chan struct{}
	once    sync.Once
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *listener) Addr() net.Addr { return l.address }
