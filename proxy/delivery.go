package proxy

import (
	"bytes"
	"context"
	"net"
	"net/http"
	"net/http/httptrace"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
)

// delivery follows a request on its way through [http.Transport]. It is safe for concurrent use.
type delivery struct {
	finished   chan struct{} // closed when net/http has written the request for the first time, or has given up
	halfClosed atomic.Bool   // whether the close of the caller was passed on

	mu       sync.Mutex
	conns    []*instanceConn // the HTTP/1 connections of all tries
	written  bool            // whether net/http has finished writing since it last asked for a connection
	unusable bool            // whether the request got a connection that an earlier call had half-closed
}

// deliver sends the request, and returns when the response headers have arrived.
func (c *call) deliver(ctx context.Context, r *http.Request) (*http.Response, error) {
	d := &c.delivery
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: d.getConn, GotConn: c.gotConn, Got100Continue: d.gotContinue, WroteRequest: d.wroteRequest,
	})
	for {
		response, err := c.transport.RoundTrip(r.WithContext(ctx))
		if err == nil || !d.mustRepeat() {
			return response, err
		}
		if r.GetBody != nil { // A streamed body is still unread, because the headers are written first.
			r.Body, _ = r.GetBody()
		}
	}
}

// mustRepeat reports whether the request has only had unusable connections, so that nothing was sent. net/http does not know of a
// half-close, and keeps the connection if the instance still responds.
func (d *delivery) mustRepeat() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	repeat := d.unusable && len(d.conns) == 0
	d.unusable = false
	return repeat
}

func (d *delivery) getConn(string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.written = false
}

func (c *call) gotConn(info httptrace.GotConnInfo) {
	if pooled, ok := info.Conn.(interface{ NetConn() net.Conn }); ok {
		info.Conn = pooled.NetConn()
	}
	conn, ok := info.Conn.(*instanceConn)
	if !ok {
		return
	}
	d := &c.delivery
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.halfClosed.Load(): // The instance has closed in return, and net/http wants to send the request again.
		c.cancel()
		_ = conn.socket.Close()
	case conn.take(c):
		d.conns = append(d.conns, conn)
	default:
		d.unusable = true
		_ = conn.socket.Close()
	}
}

func (d *delivery) gotContinue() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, conn := range d.conns {
		conn.responded.Store(false)
	}
}

func (d *delivery) wroteRequest(httptrace.WroteRequestInfo) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.unusable && len(d.conns) == 0 {
		return
	}
	d.written = true
	if !isClosed(d.finished) {
		close(d.finished)
	}
}

// wait waits until the request has been written for endDelay: net/http reports it before it flushes its buffer. It returns false
// if ctx ends first.
func (d *delivery) wait(ctx context.Context) bool {
	isWritten := func() bool {
		d.mu.Lock()
		defer d.mu.Unlock()
		return d.written
	}
	for {
		before := isWritten()
		if !concurrent.Sleep(ctx, endDelay) {
			return false
		}
		if before && isWritten() {
			return true
		}
	}
}

// halfClose closes the sending side of the connections that the call still uses.
func (c *call) halfClose() {
	c.abandon()
	d := &c.delivery
	d.mu.Lock()
	d.halfClosed.Store(true)
	conns := d.conns
	d.mu.Unlock()
	for _, conn := range conns {
		conn.halfClose(c)
	}
}

// instanceConn is an HTTP/1 connection to an instance or another host. It knows the call that uses it.
type instanceConn struct {
	*socket
	call      atomic.Pointer[call] // the latest one
	requested atomic.Bool          // whether its request has begun
	responded atomic.Bool          // whether its response has begun

	halfClosed bool // guarded by socket.writing
}

func dialHTTP1(dialer *net.Dialer) func(ctx context.Context, network, address string) (net.Conn, error) {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dialer.DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &instanceConn{socket: newSocket(conn)}, nil
	}
}

// take gives the connection to a call. It returns false if the connection is half-closed.
func (i *instanceConn) take(c *call) bool {
	i.writing.Lock()
	defer i.writing.Unlock()
	if i.halfClosed {
		return false
	}
	i.requested.Store(false)
	i.responded.Store(false)
	i.call.Store(c)
	return true
}

// halfClose closes the sending side, unless another call has taken the connection.
func (i *instanceConn) halfClose(c *call) {
	i.writing.Lock()
	defer i.writing.Unlock()
	if i.call.Load() == c {
		i.halfClosed = true
		_ = i.CloseWrite()
	}
}

func (i *instanceConn) Read(p []byte) (int, error) {
	n, err := i.socket.Read(p)
	if n > 0 {
		i.responded.Store(true)
	}
	return n, err
}

// Write removes the scheme and the host from the request line. net/http can send a raw path that begins with // only as a whole URL.
func (i *instanceConn) Write(p []byte) (int, error) {
	if i.requested.Swap(true) {
		return i.socket.Write(p)
	}
	method, rest, _ := bytes.Cut(p, []byte(" "))
	rest, isURL := bytes.CutPrefix(rest, []byte("http://"))
	_, rest, hasPath := bytes.Cut(rest, []byte("/"))
	if !isURL || !hasPath {
		return i.socket.Write(p)
	}
	if n, err := i.socket.Write(slices.Concat(method, []byte(" /"), rest)); err != nil {
		return n, err
	}
	return len(p), nil
}

// Close lets the request finish in the background, if the instance has responded before its end.
func (i *instanceConn) Close() error {
	c := i.call.Load()
	if c == nil || !i.responded.Load() || isClosed(c.delivery.finished) {
		return i.closeLike(c)
	}
	i.endRead()
	go func() {
		select {
		case <-c.delivery.finished:
		case <-c.ctx.Done():
		}
		time.Sleep(endDelay)
		_ = i.SetWriteDeadline(time.Now().Add(brokenTimeout))
		i.writing.Lock()
		defer i.writing.Unlock()
		_ = i.closeLike(c)
	}()
	return nil
}

// closeLike closes the connection, with a reset if that of a call's caller is broken. c can be nil.
func (i *instanceConn) closeLike(c *call) error {
	if c != nil && c.caller.broken.Load() {
		_ = i.SetLinger(0)
	}
	return i.socket.Close()
}
