package proxy

import (
	"context"
	"maps"
	"net"
	"slices"
	"sync"

	"github.com/musterhq/muster/internal/concurrent"
)

// connections are the open connections of callers. It is safe for concurrent use.
type connections struct {
	closed chan struct{} // signals that one was closed

	mu   sync.Mutex
	open map[*connection]struct{}
}

func newConnections() *connections {
	return &connections{closed: make(chan struct{}, 1), open: map[*connection]struct{}{}}
}

func (c *connections) count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.open)
}

// wait waits until all connections are closed or ctx ends. It returns how many are left.
func (c *connections) wait(ctx context.Context) int {
	for c.count() > 0 && ctx.Err() == nil {
		select {
		case <-c.closed:
		case <-ctx.Done():
		}
	}
	return c.count()
}

func (c *connections) closeAll() {
	c.mu.Lock()
	open := slices.Collect(maps.Keys(c.open))
	c.mu.Unlock()
	for _, conn := range open {
		_ = conn.Close()
	}
}

// track returns a listener whose connections belong to c until they are closed.
func (c *connections) track(l *net.TCPListener) net.Listener { return trackingListener{l, c} }

type trackingListener struct {
	*net.TCPListener
	all *connections
}

func (l trackingListener) Accept() (net.Conn, error) {
	tcp, err := l.AcceptTCP()
	if err != nil {
		return nil, err
	}
	conn := &connection{tcp, l.all}
	l.all.mu.Lock()
	defer l.all.mu.Unlock()
	l.all.open[conn] = struct{}{}
	return conn, nil
}

type connection struct {
	*net.TCPConn
	all *connections
}

func (c *connection) Close() error {
	err := c.TCPConn.Close()
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	delete(c.all.open, c)
	concurrent.Notify(c.all.closed)
	return err
}
