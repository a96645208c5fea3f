package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/http/httpguts"
)

// headerWait is how long the headers of a response with a Content-Length wait for its body, so that
// both fit into one packet.
const headerWait = 20 * time.Millisecond

// bufferSize is a compromise: a larger buffer needs fewer system calls for a large body, but each
// open response holds one. It fits into one segment on loopback, which has just under 64 KiB.
const bufferSize = 62 << 10

// smallBufferSize is for a body that is known to fit. Under load, that saves about 5 MiB.
const smallBufferSize = 4 << 10

var (
	buffers      = sync.Pool{New: func() any { return new([bufferSize]byte) }}
	smallBuffers = sync.Pool{New: func() any { return new([smallBufferSize]byte) }}
)

// passOnInterimResponse passes on a response with a status 1xx. Any goroutine may call it.
func (c *call) passOnInterimResponse(status int, header http.Header) {
	// The server sends its own status 100 at the first read of the body, unless one has passed.
	// After two, some clients upload twice.
	bodyIsUnread := c.streamed != nil && !c.streamed.begun.Load()
	if status == http.StatusContinue && !bodyIsUnread {
		return
	}
	c.interim.Lock()
	defer c.interim.Unlock()
	if !c.interimEnded && c.in.ProtoAtLeast(1, 1) {
		copyEndToEnd(c.w.Header(), header)
		c.w.WriteHeader(status)
		clear(c.w.Header())
	}
}

// withInterimResponses returns a context for a request over HTTP/2. net/http has no other way to
// return a status 1xx.
func (c *call) withInterimResponses(ctx context.Context) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		Got1xxResponse: func(status int, header textproto.MIMEHeader) error {
			c.passOnInterimResponse(status, http.Header(header))
			return nil
		},
	})
}

// endInterimResponses must precede the final response.
// A try that has lost can still receive a status 1xx.
func (c *call) endInterimResponses() {
	c.interim.Lock()
	defer c.interim.Unlock()
	c.interimEnded = true
}

// writeResponse passes on a response as it arrives. It returns an error if the body breaks off.
func (c *call) writeResponse(r *http.Response) error {
	header := c.w.Header()
	// Otherwise net/http adds those that are missing.
	header["Content-Type"] = nil
	header["Content-Length"] = nil
	header["Date"] = nil
	copyEndToEnd(header, r.Header)
	if len(r.Trailer) > 0 {
		header.Set("Trailer", strings.Join(slices.Sorted(maps.Keys(r.Trailer)), ", "))
	}
	c.w.WriteHeader(r.StatusCode)

	body := r.Body
	if isGRPC(c.in.ProtoMajor, r.Header) {
		body = &grpcBody{ReadCloser: body, response: r, statusAfter: c.grpcStatusAfter}
	}
	if err := c.copyBody(body, r.ContentLength); err != nil {
		return err
	}
	for name, values := range r.Trailer {
		delete(c.w.Header(), name) // A header of the same name would be sent again.
		header[http.TrailerPrefix+name] = values
	}
	return nil
}

// copyBody passes on a response body. length is -1 if it is unknown.
func (c *call) copyBody(body io.Reader, length int64) error {
	if isSmall := 0 <= length && length <= smallBufferSize; isSmall {
		buffer := smallBuffers.Get().(*[smallBufferSize]byte)
		defer smallBuffers.Put(buffer)
		return c.copyParts(body, length, buffer[:])
	}
	buffer := buffers.Get().(*[bufferSize]byte)
	defer buffers.Put(buffer)
	return c.copyParts(body, length, buffer[:])
}

// copyParts flushes each part of a body but the last, which net/http sends together with the end.
func (c *call) copyParts(body io.Reader, length int64, buffer []byte) error {
	for n, readErr := c.readFirst(body, length, buffer); ; n, readErr = body.Read(buffer) {
		if n > 0 {
			if _, err := c.w.Write(buffer[:n]); err != nil {
				return err
			}
		}
		if errors.Is(readErr, io.EOF) {
			return nil
		}
		flushErr := c.flush() // The caller also gets the data that came before an error.
		if readErr != nil {
			return readErr
		}
		if flushErr != nil {
			return flushErr
		}
	}
}

// readFirst reads the first part of a body, and flushes the headers if that may take long. It does
// not flush those of an empty body: gRPC sends an error as headers that end the stream.
func (c *call) readFirst(body io.Reader, length int64, buffer []byte) (int, error) {
	if length < 0 {
		_ = c.flush() // The next write has the error too.
	}
	if length <= 0 || c.bodyHasBegun.Load() {
		return body.Read(buffer)
	}
	flushed := make(chan struct{})
	timer := time.AfterFunc(headerWait, func() {
		defer close(flushed)
		_ = c.flush()
	})
	n, err := body.Read(buffer)
	if !timer.Stop() {
		<-flushed
	}
	return n, err
}

func (c *call) flush() error { return http.NewResponseController(c.w).Flush() }

// upgrade passes on a response with status 101, and then the connection, like a tunnel.
// It returns an error only if it has not responded.
func (c *call) upgrade(r *http.Response) error {
	instance := c.upgraded.Load()
	protocol := r.Header.Get("Upgrade")
	wasOffered := instance != nil && httpguts.HeaderValuesContainsToken(r.Request.Header["Upgrade"], protocol)
	if !wasOffered || c.isUploading() {
		err := fmt.Errorf("unexpected upgrade to protocol %q", protocol)
		return hostError(r.Request.URL.Host, err)
	}
	caller, err := hijack(c.w)
	if err != nil {
		return err
	}
	caller.writeFields("HTTP/1.1 "+r.Status, r.Header)
	progress := func() int64 { return caller.progress() + instance.progress() }
	if err := join(c.proxy.lifetime, caller, instance, progress); err != nil {
		caller.reset()
		instance.reset()
	}
	_ = caller.Close()
	return nil
}

// breakOff ends a response so that the caller does not take it for complete. It does not return.
func (c *call) breakOff(cause error) {
	c.logInterruptedResponse(cause)
	switch {
	case c.in.ProtoMajor == 2: // net/http resets the stream.
	// In HTTP/1.0, a close would look like the end of the body.
	case errors.Is(cause, io.ErrUnexpectedEOF) && c.in.ProtoAtLeast(1, 1):
		_ = c.caller.CloseWrite()
	default:
		c.caller.reset()
	}
	panic(http.ErrAbortHandler)
}

// logInterruptedResponse logs why a response broke off, unless its caller has left.
func (c *call) logInterruptedResponse(cause error) {
	if c.in.Context().Err() == nil {
		c.proxy.log.WarnContext(c.ctx, "upstream response interrupted",
			"host", c.caller.hostFor(c.in), "error", cause)
	}
}
