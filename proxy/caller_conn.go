package proxy

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/proxy/connlimit"
)

// callers returns a listener whose connections belong to p.connections and count against p.limit
// until they are closed. [Proxy.Close] closes it. admit is [Config.Admit].
func (p *Proxy) callers(l *net.TCPListener, admit func(*net.TCPConn) error) net.Listener {
	limited := p.limit.Listen(l)
	p.listeners = append(p.listeners, limited)
	return callerListener{Listener: limited, proxy: p, admit: admit}
}

type callerListener struct {
	net.Listener
	proxy *Proxy
	admit func(*net.TCPConn) error
}

func (l callerListener) Accept() (net.Conn, error) {
	for {
		accepted, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		conn := l.proxy.connections.add(accepted)
		l.proxy.makeRoomAfter(conn.raw)
		if l.admit != nil {
			err = l.admit(conn.limited().Conn.(*net.TCPConn))
		}
		if err == nil {
			return conn, nil
		}
		l.proxy.metrics.rejected.Inc()
		l.proxy.log.Warn("rejected downstream connection", "address", l.Addr(), "reason", err)
		conn.reset()
	}
}

// makeRoomAfter closes the idle connections to instances and other hosts if files are short after a
// socket was opened. Each destination may have many, so together they could use up the reserve.
func (p *Proxy) makeRoomAfter(newSocket syscall.RawConn) {
	if p.limit.IsShortOfFiles(newSocket) {
		p.http1.transport.CloseIdleConnections()
		p.http2.transport.CloseIdleConnections()
		p.otherHosts.closeIdle()
	}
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

	port   httpPort // the zero value unless the connection carries HTTP
	tunnel string   // the target of CONNECT, if the connection has become a tunnel that carries HTTP
	unread []byte   // what net/http had read ahead when the connection was taken from it

	cancellation *cancellation // of the calls over HTTP/1; nil before the first

	http2Reader atomic.Pointer[bufio.Reader] // see [callerConn.useHTTP2]

	serverWriting sync.Mutex // held during Write; guards muted
	muted         bool       // see [callerConn.muteServer]
}

// limited returns the connection as the proxy's limit knows it. It is not for a [Forwarder].
func (c *callerConn) limited() *connlimit.Conn { return c.tcpConn.(*connlimit.Conn) }

// fixedHost returns the host to which all requests of the connection go, or "" if each names its own.
func (c *callerConn) fixedHost() string { return cmp.Or(c.port.ingress, c.tunnel) }

// hostFor returns the host to which a request of the connection goes. It can have a port.
func (c *callerConn) hostFor(r *http.Request) string { return cmp.Or(c.fixedHost(), r.Host) }

func (c *callerConn) Read(p []byte) (int, error) {
	if len(c.unread) > 0 {
		n := copy(p, c.unread)
		c.unread = c.unread[n:]
		return n, nil
	}
	if buffered := c.http2Reader.Load(); buffered != nil {
		return buffered.Read(p)
	}
	return c.socket.Read(p)
}

func (c *callerConn) Write(p []byte) (int, error) {
	c.serverWriting.Lock()
	defer c.serverWriting.Unlock()
	if c.muted {
		return len(p), nil
	}
	defer c.gatherFramesAfter(len(p))
	return c.socket.Write(p)
}

// muteServer discards all that net/http writes from now on, such as the status 100 that a read of
// the request body can trigger. It returns a writer that still reaches the caller. Unlike [hijack],
// it leaves the request body readable.
func (c *callerConn) muteServer() io.Writer {
	c.serverWriting.Lock()
	defer c.serverWriting.Unlock()
	c.muted = true
	return c.socket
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

// writeFields writes a line and headers. If that fails, so does the next read.
func (c *callerConn) writeFields(line string, fields http.Header) {
	_, _ = c.Write(formatFields(line, fields))
}

// formatFields returns a line, and then headers or trailers in the form of HTTP/1.
func formatFields(line string, fields http.Header) []byte {
	text := bytes.NewBufferString(line + "\r\n")
	_ = fields.Write(text)
	text.WriteString("\r\n")
	return text.Bytes()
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

func withCaller(ctx context.Context, conn *callerConn) context.Context {
	return context.WithValue(ctx, callerKey{}, conn)
}

func callerOf(r *http.Request) *callerConn { return r.Context().Value(callerKey{}).(*callerConn) }
