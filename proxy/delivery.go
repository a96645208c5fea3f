package proxy

import (
	"context"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"

	"github.com/musterhq/muster/internal/concurrent"
)

// delivery follows a request on its way through [http.Transport]. It is safe for concurrent use.
type delivery struct {
	firstWritten chan struct{} // closed when net/http has written the request for the first time, or has given up
	halfClosed   atomic.Bool   // whether the close of the caller was passed on

	mu       sync.Mutex
	conns    []*instanceConn // the HTTP/1 connections of all tries
	written  bool            // whether net/http has finished writing since it last asked for a connection
	unusable bool            // whether the request got a connection that an earlier call had half-closed
}

// deliver sends the request, and returns when the response headers have arrived.
func (c *call) deliver(r *http.Request) (*http.Response, error) {
	for {
		response, err := c.transport.RoundTrip(r)
		if err == nil || !c.delivery.mustRepeat() {
			return response, err
		}
		if r.GetBody != nil { // A streamed body is still unread, because the headers are written first.
			r = r.WithContext(r.Context())
			r.Body, _ = r.GetBody()
		}
	}
}

func (c *call) hooks() *httptrace.ClientTrace {
	return &httptrace.ClientTrace{
		GetConn: c.delivery.getConn, GotConn: c.gotConn, WroteRequest: c.delivery.wroteRequest,
		Got100Continue: c.gotContinue, Got1xxResponse: c.gotInterimResponse,
	}
}

// mustRepeat reports whether the request has only had unusable connections, so that nothing was
// sent. net/http does not know of a half-close, and keeps the connection if the instance still
// responds.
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
		c.cancel(nil)
		_ = conn.socket.Close()
	case conn.take(c):
		d.conns = append(d.conns, conn)
	default:
		d.unusable = true
		_ = conn.socket.Close()
	}
}

func (d *delivery) wroteRequest(httptrace.WroteRequestInfo) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.unusable && len(d.conns) == 0 {
		return
	}
	d.written = true
	if !isClosed(d.firstWritten) {
		close(d.firstWritten)
	}
}

// wait waits until the request has been written for endDelay: net/http reports it before it flushes
// its buffer. It returns false if ctx ends first.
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

// progress returns a number that changes while the caller or an instance accepts data.
func (c *call) progress() int64 {
	c.delivery.mu.Lock()
	defer c.delivery.mu.Unlock()
	sum := c.caller.progress()
	for _, conn := range c.delivery.conns {
		if conn.call.Load() == c {
			sum += conn.progress()
		}
	}
	return sum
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
