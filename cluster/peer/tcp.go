package peer

import (
	"context"
	"errors"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Network connects the peer ports of the nodes, below TLS. Its methods are called concurrently.
type Network interface {
	Listen(ctx context.Context, address string) (net.Listener, error)
	Dial(ctx context.Context, address string) (net.Conn, error)
}

// TCP is the [Network] of the operating system.
type TCP struct{}

// Listen opens a port.
func (TCP) Listen(ctx context.Context, address string) (net.Listener, error) {
	lc := net.ListenConfig{Control: setUserTimeout, KeepAliveConfig: keepAlive()}
	return lc.Listen(ctx, "tcp", address)
}

// Dial connects to the port of another node.
func (TCP) Dial(ctx context.Context, address string) (net.Conn, error) {
	d := net.Dialer{Control: setUserTimeout, KeepAliveConfig: keepAlive()}
	return d.DialContext(ctx, "tcp", address)
}

func keepAlive() net.KeepAliveConfig {
	return net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: 2 * time.Second, Count: 3}
}

// userTimeout is how long sent data may stay unacknowledged. By default Linux keeps a connection to
// a vanished machine for 15 minutes, and Raft would wait for a response on it. Keep-alives detect a
// vanished machine only on idle connections.
const userTimeout = 10 * time.Second

func setUserTimeout(_, _ string, c syscall.RawConn) error {
	var setErr error
	err := c.Control(func(fd uintptr) {
		setErr = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, userTimeoutOption, int(userTimeout/userTimeoutUnit))
	})
	return errors.Join(err, setErr)
}
