package proxy

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/musterhq/muster/internal/client/mesh/pool"
)

// maxResponseHeader limits the headers of a response, in bytes. It is the default of net/http.
const maxResponseHeader = 10 << 20

// An idle connection holds no buffers, because a proxy has one to each instance that it has called.
var (
	readers = sync.Pool{New: func() any { return bufio.NewReader(nil) }}
	writers = sync.Pool{New: func() any { return bufio.NewWriter(nil) }}
)

// instanceConn is a [pool.Conn] with HTTP/1, to an instance or another host.
//
// net/http formats and parses the messages, but in the goroutine of the call. Its own connections
// need two goroutines more, and lose an early response or the rest of its upload.
//
// One rule keeps callers apart: a connection is used again only if both messages were complete, and
// no further byte has arrived or is to be expected.
type instanceConn struct {
	socket   *socket
	limit    io.LimitedReader // beneath reader
	reader   *bufio.Reader    // nil while the connection is idle
	output   requestOutput
	used     bool        // whether it has carried a request
	reusable atomic.Bool // false during an exchange, and after one that was not complete
	detached atomic.Bool // whether an upload has outlasted its response, and closes the socket
}

func newInstanceConn(conn net.Conn) pool.Conn {
	c := &instanceConn{socket: newSocket(conn)}
	c.limit.R = c.socket
	c.output.socket = c.socket
	c.reusable.Store(true)
	return c
}

func (c *instanceConn) Multiplexed() bool { return false }

func (c *instanceConn) NetConn() net.Conn { return c.socket }

// Capacity leaves the look at the socket to [exchange.send], except before the first request.
func (c *instanceConn) Capacity() int {
	if !c.reusable.Load() {
		return 0
	}
	if !c.used && !c.socket.isQuiet() {
		return 0
	}
	return 1
}

func (c *instanceConn) Close() error {
	if c.detached.Load() {
		return nil
	}
	return c.socket.Close()
}

// RoundTrip sends a request of a [call].
func (c *instanceConn) RoundTrip(r *http.Request) (*http.Response, error) {
	c.reusable.Store(false)
	c.reader = readers.Get().(*bufio.Reader)
	c.reader.Reset(&c.limit)
	e := &exchange{conn: c, call: callOf(r.Context())}
	e.stopWatching = context.AfterFunc(r.Context(), func() { _ = c.socket.Close() })

	response, err := e.run(r)
	if err != nil {
		e.end(false)
		return nil, err
	}
	switch {
	case response.StatusCode == http.StatusSwitchingProtocols:
		e.stopWatching() // From now on, a caller that closes has not canceled.
		upgraded := &upgradedConn{c.socket, c.reader}
		e.call.upgraded.Store(upgraded)
		response.Body = upgraded
	case response.Body == http.NoBody:
		e.end(true)
	default:
		e.call.bodyHasBegun.Store(c.reader.Buffered() > 0)
		e.body = response.Body
		response.Body = e
	}
	return response, nil
}

// exchange is one request and its response on an [instanceConn]. It is also the response body.
type exchange struct {
	conn         *instanceConn
	call         *call
	stopWatching func() bool // the context, whose end closes the socket
	upload       *upload     // nil unless the request body is streamed
	written      atomic.Bool // whether the request is complete
	keepAlive    bool        // whether the response allows another request
	body         io.Reader   // It is never closed, because that would read it to its end.
	endOnce      sync.Once
}

// run writes the request, and reads up to the headers of the final response.
func (e *exchange) run(r *http.Request) (*http.Response, error) {
	// Some applications send a body after the response to HEAD, which would look like the next
	// response. The headers do not tell, because they describe the body of a GET either way.
	if r.Method == http.MethodHead {
		r = r.WithContext(r.Context())
		r.Close = true
	}
	if err := e.send(r); err != nil {
		return nil, err
	}
	for {
		response, err := e.conn.readResponse(r)
		if err != nil {
			return nil, err
		}
		status := response.StatusCode
		isInterim := status < http.StatusOK && status != http.StatusSwitchingProtocols
		if isInterim {
			e.call.passOnInterimResponse(status, response.Header)
		}
		if e.upload != nil {
			e.upload.gotStatus(status)
		}
		if !isInterim {
			e.keepAlive = !r.Close && !response.Close && !announcesForbiddenBody(response)
			return response, nil
		}
	}
}

// send writes a request, or starts to. An error of the socket is left to the reader, because the
// instance may have responded before it closed.
func (e *exchange) send(r *http.Request) error {
	c := e.conn
	var err error
	write := func() (isWritten bool) {
		if e.call.streamed != nil {
			e.startUpload(r)
			return false
		}
		err = e.writeRequest(r)
		return err == nil
	}

	// On a new connection, unread bytes can be the session tickets of TLS, or an early response.
	isNew := !c.used
	c.used = true
	if isNew {
		write()
	} else if !c.socket.writeIfQuiet(write) {
		return pool.ErrStale
	}
	if err != nil && !c.output.failed {
		return fmt.Errorf("%w: %w", pool.ErrInvalidRequest, err)
	}
	return nil
}

func (e *exchange) writeRequest(r *http.Request) error {
	c := e.conn
	if strings.HasPrefix(r.URL.Opaque, "//") { // See [keepRawPath].
		target := strings.TrimPrefix(r.URL.RequestURI(), "http://"+r.Host)
		c.output.requestLine = r.Method + " " + target + " HTTP/1.1\r\n"
	}
	writer := writers.Get().(*bufio.Writer)
	defer writers.Put(writer)
	writer.Reset(&c.output)
	if err := r.Write(writer); err != nil {
		return err
	}
	if err := writer.Flush(); err != nil {
		return err
	}
	e.written.Store(true)
	e.call.allowCancel()
	return nil
}

func (c *instanceConn) readResponse(r *http.Request) (*http.Response, error) {
	c.limit.N = maxResponseHeader
	if _, err := c.reader.Peek(1); err != nil { // ReadResponse would make this look like a cut-off response.
		return nil, err
	}
	response, err := http.ReadResponse(c.reader, r)
	switch {
	case err != nil && c.limit.N <= 0:
		return nil, fmt.Errorf("response headers exceed %d bytes", maxResponseHeader)
	case err != nil:
		return nil, err
	case response.StatusCode < http.StatusContinue:
		return nil, fmt.Errorf("malformed HTTP status code %03d", response.StatusCode)
	}
	c.limit.N = math.MaxInt64
	return response, nil
}

// announcesForbiddenBody reports whether a response with status 204 or 304 claims to have a
// body. If that arrived late, it would look like the next response.
func announcesForbiddenBody(r *http.Response) bool {
	if r.StatusCode != http.StatusNoContent && r.StatusCode != http.StatusNotModified {
		return false
	}
	length := r.Header.Get("Content-Length")
	hasLength := length != "" && length != "0"
	return hasLength || len(r.TransferEncoding) > 0
}

func (e *exchange) Read(p []byte) (int, error) {
	n, err := e.body.Read(p)
	if err != nil {
		e.end(errors.Is(err, io.EOF))
	}
	return n, err
}

func (e *exchange) Close() error {
	e.end(false)
	return nil
}

// end decides what becomes of the connection. Only the first call has an effect.
func (e *exchange) end(responseComplete bool) {
	e.endOnce.Do(func() {
		c := e.conn
		canceled := !e.stopWatching()
		requestComplete := e.written.Load()
		switch {
		case canceled, !responseComplete:
			_ = c.socket.Close()
		case !requestComplete && e.upload != nil:
			c.detached.Store(true)
			go e.upload.closeWhenOver(c.socket)
			return
		case !requestComplete, !e.keepAlive, c.reader.Buffered() > 0, c.socket.hasUnreadTLS():
			_ = c.socket.Close()
		default:
			readers.Put(c.reader) // In the other cases, a Read of the body may still use it.
			c.reader = nil
			c.reusable.Store(true)
		}
		if e.upload != nil {
			e.upload.end()
		}
	})
}

// requestOutput passes the bytes of requests to a socket.
type requestOutput struct {
	socket *socket
	failed bool // whether the socket has returned an error

	// requestLine replaces the next line, unless it is empty. net/http can write a raw path that
	// begins with // only as a whole URL.
	requestLine string
}

func (o *requestOutput) Write(p []byte) (int, error) {
	data := p
	if o.requestLine != "" {
		_, rest, endsLine := bytes.Cut(p, []byte("\n"))
		if !endsLine {
			return len(p), nil
		}
		data = slices.Concat([]byte(o.requestLine), rest)
		o.requestLine = ""
	}
	if _, err := o.socket.writeOrFail(data); err != nil {
		o.failed = true
		return 0, err
	}
	return len(p), nil
}

// ReadFrom sends each part of a body as it arrives. Without it, [bufio.Writer] would wait until its
// buffer is full.
func (o *requestOutput) ReadFrom(body io.Reader) (int64, error) {
	buffer := buffers.Get().(*[bufferSize]byte)
	defer buffers.Put(buffer)
	return io.CopyBuffer(struct{ io.Writer }{o}, body, buffer[:])
}

// upgradedConn is the body of a response with status 101.
type upgradedConn struct {
	*socket
	reader io.Reader // may have read ahead
}

func (c *upgradedConn) Read(p []byte) (int, error) { return c.reader.Read(p) }
