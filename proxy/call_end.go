package proxy

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
)

// Each direction of a call ends as its sender has ended it, and the other direction may finish. net/http alone ends both at once.

// passOnEndOfCaller runs if the caller cancels or closes before the response is complete. The request is still delivered after a
// close. Then the instance sees the same end as the proxy, and decides whether to continue.
func (c *call) passOnEndOfCaller() {
	if !isClosed(c.caller.readEnded) { // The caller has canceled a stream of HTTP/2.
		c.cancel()
		return
	}
	defer context.AfterFunc(c.proxy.lifetime, c.cancel)()
	if c.in.ProtoMajor == 2 || c.caller.broken.Load() { // Nobody waits for a response.
		delivering, cancel := context.WithTimeout(c.ctx, brokenTimeout)
		defer cancel()
		c.delivery.wait(delivering)
		c.cancel()
		return
	}
	c.stall.start(c.ctx, c.cancel)
	if c.in.Header["Upgrade"] == nil && c.delivery.wait(c.ctx) { // After an upgrade, the data that were sent ahead come first.
		c.halfClose()
	}
	<-c.ctx.Done()
}

// passOnBrokenResponse ends a response that broke off. It is deferred, because [httputil.ReverseProxy] panics then.
func (c *call) passOnBrokenResponse() {
	if c.response == nil {
		return
	}
	err := c.responseBody.err
	if err == nil || errors.Is(err, io.EOF) {
		return
	}
	_ = http.NewResponseController(c.w).Flush()
	switch {
	case c.in.ProtoMajor == 2: // net/http resets the stream.
	case errors.Is(err, io.ErrUnexpectedEOF) && c.in.ProtoAtLeast(1, 1): // In HTTP/1.0, a close would look like the end of the body.
		_ = c.caller.CloseWrite()
	default:
		c.caller.reset()
	}
}

// isUploading reports whether the caller has more of a request body to send over HTTP/1.
func (c *call) isUploading() bool {
	if c.in.ProtoMajor != 1 || c.in.ContentLength == 0 || c.bodyKept {
		return false
	}
	return c.upload == nil || !c.upload.ended.Load()
}

// closeIfEarly makes a response the last one of its connection, if the upload has not ended. Otherwise net/http would read and
// discard the rest before it sends the response, and the instance would not get it.
func (c *call) closeIfEarly() {
	if c.early = c.isUploading(); c.early {
		c.w.Header().Set("Connection", "close")
	}
}

// finishUpload follows an early response. The instance gets the rest of the request body as long as it reads, and what is left is
// discarded. A close before that would cause a reset, and many clients read a response only after their upload (RFC 9112, section 9.6).
func (c *call) finishUpload() {
	c.completeResponse()
	c.stall.start(c.ctx, c.cancel)
	defer context.AfterFunc(c.ctx, c.caller.reset)()
	if c.response != nil {
		select {
		case <-c.delivery.finished:
		case <-c.ctx.Done():
		}
	}
	_, _ = io.Copy(io.Discard, c.in.Body) // This is no progress, so it ends after stallTimeout.
	c.caller.endRead()                    // The last write of net/http will fail, and need not wait for a reader.
}

// completeResponse sends the end of the last response of an HTTP/1 connection. net/http would do that only when the handler
// returns, but the caller may wait for it before it ends its upload.
func (c *call) completeResponse() {
	_ = http.NewResponseController(c.w).Flush()
	if r := c.response; r != nil && r.ContentLength < 0 && c.in.ProtoAtLeast(1, 1) && c.in.Method != http.MethodHead {
		lastChunk := bytes.NewBufferString("0\r\n")
		_ = r.Trailer.Write(lastChunk)
		lastChunk.WriteString("\r\n")
		_, _ = lastChunk.WriteTo(c.caller)
	}
	_ = c.caller.CloseWrite()
}
