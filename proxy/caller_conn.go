package proxy

import (
	"bytes"
	"context"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"

	"github.com/musterhq/muster/internal/concurrent"
)

// connections are the open connections of callers. It is safe for concurrent use.
type connections struct {
	closed chan struct{} // signals that one was closed

	mu   sync.Mutex
	open map[*callerConn]struct{}
}

func newConnections() *connections {
	return &connections{closed: make(chan struct{}, 1), open: map[*callerConn]struct{}{}}
}

func (c *connections) count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.open)
}

// progress returns a number that changes while callers accept data.
func (c *connections) progress() (sum int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for conn := range c.open {
		sum += conn.progress()
	}
	return sum
}

// wait waits until all connections are closed or ctx ends. It returns how many are left.
func (c *connections) wait(ctx context.Context) int {
	for c.count() > 0 && ctx.Err() == nil {
		concurrent.Receive(ctx, c.closed)
	}
	return c.count()
}

func (c *connections) resetAll() {
	c.mu.Lock()
	open := slices.Collect(maps.Keys(c.open))
	c.mu.Unlock()
	for _, conn := range open {
		_ = conn.SetLinger(0)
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
	return l.all.add(tcp), nil
}

func (c *connections) add(accepted net.Conn) *callerConn {
	conn := &callerConn{socket: newSocket(accepted), all: c}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.open[conn] = struct{}{}
	return conn
}

// callerConn is the connection of a caller.
type callerConn struct {
	*socket
	all *connections

	tunnel string // the target of CONNECT, if the connection has become a tunnel that carries HTTP
	unread []byte // what net/http had read ahead when the connection was taken from it
}

func (c *callerConn) Read(p []byte) (int, error) {
	if len(c.unread) == 0 {
		return c.socket.Read(p)
	}
	n := copy(p, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

func (c *callerConn) Close() error {
	err := c.socket.Close()
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	delete(c.all.open, c)
	concurrent.Notify(c.all.closed)
	return err
}

func (c *callerConn) reset() {
	c.socket.reset()
	_ = c.Close()
}

// writeFields writes a line, and then headers or trailers in the form of HTTP/1. If that fails, so does the next read.
func (c *callerConn) writeFields(line string, fields http.Header) {
	text := bytes.NewBufferString(line + "\r\n")
	_ = fields.Write(text)
	text.WriteString("\r\n")
	_, _ = text.WriteTo(c)
}

// hijack takes the connection of a request from net/http.
func hijack(w http.ResponseWriter) (*callerConn, error) {
	conn, buffer, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return nil, err
	}
	c := conn.(*callerConn)
	ahead, _ := buffer.Peek(buffer.Reader.Buffered())
	c.unread = slices.Concat(ahead, c.unread)
	return c, nil
}

type callerKey struct{}

// withCaller is the [http.Server.ConnContext].
func withCaller(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, callerKey{}, conn)
}

func callerOf(r *http.Request) *callerConn { return r.Context().Value(callerKey{}).(*callerConn) }
