package peer

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"
)

// dialTimeout limits how long it takes to connect to another node. Raft's own timeout is too long: after a partition, a new
// connection succeeds long before the old one has repeated its packets. And net/http does not cancel a dial with its call.
const dialTimeout = 3 * time.Second

// connections closes all connections, and cancels all dials, when the port is closed. Raft and
// net/http would leave some of them behind.
type connections struct {
	network Network
	ctx     context.Context // ends when the connections are closed
	cancel  context.CancelFunc

	mu   sync.Mutex
	open map[*trackedConn]struct{}
}

func newConnections(network Network) *connections {
	c := &connections{network: network, open: map[*trackedConn]struct{}{}}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c
}

// dial connects to the port of another node. The error is an [ErrUnreachable].
func (c *connections) dial(ctx context.Context, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()
	conn, err := c.network.Dial(ctx, address)
	if err == nil {
		conn, err = c.track(conn)
	}
	if err != nil {
		return nil, fmt.Errorf("node %s %w: %w", address, ErrUnreachable, err)
	}
	return conn, nil
}

func (c *connections) track(conn net.Conn) (net.Conn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		_ = conn.Close()
		return nil, net.ErrClosed
	}
	tracked := &trackedConn{conn, c}
	c.open[tracked] = struct{}{}
	return tracked, nil
}

func (c *connections) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cancel()
	for conn := range c.open {
		_ = conn.Conn.Close()
	}
	clear(c.open)
}

type trackedConn struct {
	net.Conn
	connections *connections
}

func (c *trackedConn) Close() error {
	c.connections.mu.Lock()
	delete(c.connections.open, c)
	c.connections.mu.Unlock()
	return c.Conn.Close()
}
