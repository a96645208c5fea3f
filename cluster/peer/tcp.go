package peer

import (
	"context"
	"net"
	"time"
)

// Network connects the peer ports of the nodes. An implementation with TLS needs no change elsewhere. Its methods are called
// concurrently.
type Network interface {
	Listen(ctx context.Context, address string) (net.Listener, error)
	Dial(ctx context.Context, address string) (net.Conn, error)
}

// TCP is the [Network] without encryption.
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
