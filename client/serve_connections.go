package client

import (
	"context"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
)

// openConnectionsInterval is how often a shutdown looks whether the last connection is closed.
const openConnectionsInterval = 20 * time.Millisecond

// trackingListener remembers its open connections, because a server does not end all of them. An HTTP
// server forgets those that a handler has hijacked. A gRPC server ends none as long as one has not
// completed its handshake.
//
// The connections are not wrapped, because servers depend on their type. So it tracks only those
// that have a socket, which can tell whether it is closed.
type trackingListener struct {
	net.Listener

	mu      sync.Mutex
	sockets []socket // includes closed ones
	wasOpen int      // how many were left when the closed ones were last removed
}

type socket struct {
	conn net.Conn
	raw  syscall.RawConn
}

func (s socket) isClosed() bool { return s.raw.Control(func(uintptr) {}) != nil }

func (l *trackingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if s, hasSocket := conn.(syscall.Conn); hasSocket && err == nil {
		raw, _ := s.SyscallConn() // It fails only for a nil connection.
		l.add(socket{conn, raw})
	}
	return conn, err
}

func (l *trackingListener) add(s socket) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.sockets) > 2*l.wasOpen { // This keeps the average cost of a connection constant.
		l.removeClosed()
	}
	l.sockets = append(l.sockets, s)
}

// removeClosed needs l.mu.
func (l *trackingListener) removeClosed() {
	l.sockets = slices.DeleteFunc(l.sockets, socket.isClosed)
	l.wasOpen = len(l.sockets)
}

func (l *trackingListener) open() []socket {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.removeClosed()
	return slices.Clone(l.sockets)
}

// awaitConnections waits until all connections are closed, or ctx ends.
func (l *trackingListener) awaitConnections(ctx context.Context) {
	for len(l.open()) > 0 && concurrent.Sleep(ctx, openConnectionsInterval) {
	}
}

func (l *trackingListener) closeConnections() {
	for _, s := range l.open() {
		_ = s.conn.Close()
	}
}
