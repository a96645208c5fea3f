package proxy

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"time"
)

// An early response begins before the caller has sent its whole request body over HTTP/1. It is the
// last response on its connection, and the proxy writes it without net/http, for three reasons:
//
//   - net/http ends a chunked response only when the handler returns, but the caller may wait for
//     that end before it finishes its upload.
//   - If the request has "Expect: 100-continue", the server of Go 1.27 does not write the response
//     headers while a read of the request body is blocked.
//   - It also closes the body of such a request if the response comes before status 100.

// respondEarly is like [call.respond] for an early response. It returns when the upload has ended.
func (c *call) respondEarly(response *http.Response, err error) {
	server := c.w
	early := newEarlyWriter(c.caller.muteServer(), c.in)
	c.w = early
	c.respond(response, err)

	var trailer http.Header
	if response != nil {
		trailer = response.Trailer
	}
	early.end(trailer)
	_ = c.caller.CloseWrite()

	if response != nil {
		<-c.upload.running.Done()
	}
	c.discardUpload()

	// The caller gets none of this. It gives the span its status, and closes the connection.
	server.Header().Set("Connection", "close")
	server.WriteHeader(early.status)
}

// discardUpload reads what the instance has not read of the request body. A close before that would
// cause a reset, and many clients read a response only after their upload (RFC 9112, section 9.6).
func (c *call) discardUpload() {
	giveUp := time.AfterFunc(stallTimeout, c.caller.reset)
	defer giveUp.Stop()
	_, _ = io.Copy(io.Discard, c.in.Body)
}

// earlyWriter is the [http.ResponseWriter] of an early response. WriteHeader must be called once,
// with a final status, before Write.
type earlyWriter struct {
	conn    *bufio.Writer // After an error, all later writes fail too.
	request *http.Request
	header  http.Header

	// These are set by WriteHeader.
	status  int
	body    io.Writer
	chunked bool
}

func newEarlyWriter(conn io.Writer, r *http.Request) *earlyWriter {
	return &earlyWriter{conn: bufio.NewWriter(conn), request: r, header: http.Header{}}
}

func (w *earlyWriter) Header() http.Header { return w.header }

// WriteHeader chooses the framing of the body as in RFC 9112, section 6.3.
func (w *earlyWriter) WriteHeader(status int) {
	w.status = status
	version := "HTTP/1.1"
	if !w.request.ProtoAtLeast(1, 1) {
		version = "HTTP/1.0"
	}
	switch {
	case w.request.Method == http.MethodHead, status == http.StatusNoContent, status == http.StatusNotModified:
		w.body = io.Discard
	case w.header.Get("Content-Length") != "", version == "HTTP/1.0":
		w.body = w.conn
	default:
		w.header.Set("Transfer-Encoding", "chunked")
		w.body = httputil.NewChunkedWriter(w.conn)
		w.chunked = true
	}
	w.header.Set("Connection", "close")
	_, _ = w.conn.Write(formatFields(fmt.Sprintf("%s %d %s", version, status, http.StatusText(status)), w.header))
}

func (w *earlyWriter) Write(p []byte) (int, error) { return w.body.Write(p) }

// FlushError is called by [http.ResponseController.Flush].
func (w *earlyWriter) FlushError() error { return w.conn.Flush() }

// end sends the rest of a complete response. If that fails, so does the next read.
func (w *earlyWriter) end(trailer http.Header) {
	if w.chunked {
		_, _ = w.conn.Write(formatFields("0", trailer)) // the last chunk
	}
	_ = w.conn.Flush()
}
