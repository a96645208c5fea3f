package concurrent

import (
	"net"
	"sync"
)

// ConnQueue passes connections that are already open to a server that expects a [net.Listener].
// It has no buffer, and is safe for concurrent use.
type ConnQueue struct {
	address net.Addr
	conns   chan net.Conn
	closed  chan struct{}
	once    sync.Once
}

// NewConnQueue returns a queue whose Addr is address.
func NewConnQueue(address net.Addr) *ConnQueue {
	return &ConnQueue{address: address, conns: make(chan net.Conn), closed: make(chan struct{})}
}

// Put waits until conn is accepted. It closes conn if the queue is closed.
func (q *ConnQueue) Put(conn net.Conn) {
	select {
	case q.conns <- conn:
	case <-q.closed:
		_ = conn.Close()
	}
}

// Accept returns the next connection, or [net.ErrClosed] after Close.
func (q *ConnQueue) Accept() (net.Conn, error) {
	select {
	case conn := <-q.conns:
		return conn, nil
	case <-q.closed:
		return nil, net.ErrClosed
	}
}

// Close closes the queue. Accepted connections stay open. The error is always nil.
func (q *ConnQueue) Close() error {
	q.once.Do(func() { close(q.closed) })
	return nil
}

// Addr implements [net.Listener].
func (q *ConnQueue) Addr() net.Addr { return q.address }
