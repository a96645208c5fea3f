package proxy

import (
	"bytes"
	"context"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
)

// instanceConn is an HTTP/1 connection to an instance or another host.
// It knows the call that uses it.
type instanceConn struct {
	*socket
	call      atomic.Pointer[call] // the latest one
	requested atomic.Bool          // whether its request has begun
	responded atomic.Bool          // whether its final response has begun

	halfClosed bool // guarded by socket.writing
}

func dialHTTP1(dialer *net.Dialer) func(ctx context.Context, network, address string) (net.Conn, error) {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dialer.DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return newInstanceConn(conn), nil
	}
}

func newInstanceConn(conn net.Conn) net.Conn { return &instanceConn{socket: newSocket(conn)} }

// Unwrap implements mtls.Wrapper.
func (i *instanceConn) Unwrap() (net.Conn, func(net.Conn) net.Conn) {
	return i.tcpConn, newInstanceConn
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
	if n > 0 && !isInterimResponse(p[:n]) {
		i.responded.Store(true)
	}
	return n, err
}

// isInterimResponse reports whether data are one response with a status 1xx, and nothing else.
func isInterimResponse(data []byte) bool {
	return bytes.HasPrefix(data, []byte("HTTP/1.1 1")) && bytes.Count(data, []byte("\r\n\r\n")) == 1
}

// Write removes the scheme and the host from the request line.
// net/http can send a raw path that begins with // only as a whole URL.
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
	if c == nil || !i.responded.Load() || isClosed(c.delivery.firstWritten) {
		return i.closeLike(c)
	}
	i.endRead()
	go func() {
		concurrent.Receive(c.ctx, c.delivery.firstWritten)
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
		i.reset()
		return nil
	}
	return i.socket.Close()
}
