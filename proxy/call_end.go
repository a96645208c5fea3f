package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
)

// Each direction of a call ends as its sender has ended it, and the other direction may finish.
// net/http alone ends both at once.

// passOnEndOfCaller runs if the caller cancels or closes before the response is complete. The
// request is still delivered after a close. Then the instance sees the same end as the proxy, and
// decides whether to continue.
func (c *call) passOnEndOfCaller() {
	if c.isStreamCanceled() {
		c.cancel(nil)
		return
	}
	defer context.AfterFunc(c.proxy.lifetime, func() { c.cancel(nil) })()
	if c.in.ProtoMajor == 2 || c.caller.broken.Load() { // Nobody waits for a response.
		delivering, cancel := context.WithTimeout(c.ctx, brokenTimeout)
		defer cancel()
		c.delivery.wait(delivering)
		c.cancel(nil)
		return
	}
	go c.giveUpWhenStalled()
	if !wantsUpgrade(c.in) && c.delivery.wait(c.ctx) { // After an upgrade, the data that were sent ahead come first.
		c.halfClose()
	}
	<-c.ctx.Done()
}

// isStreamCanceled reports whether the request has ended although its connection is open, as after
// RST_STREAM in HTTP/2.
func (c *call) isStreamCanceled() bool {
	return c.in.Context().Err() != nil && !isClosed(c.caller.readEnded)
}

var errStalled = fmt.Errorf("no byte for %.0f s after the caller has closed: %w",
	stallTimeout.Seconds(), context.DeadlineExceeded)

func (c *call) giveUpWhenStalled() {
	if awaitStall(c.ctx, c.progress) {
		_ = c.caller.SetWriteDeadline(time.Now().Add(brokenTimeout)) // The caller may be the one that does not read.
		c.cancel(errStalled)
	}
}

// breakOff ends a response so that the caller does not take it for complete. It does not return.
func (c *call) breakOff(cause error) {
	if c.in.Context().Err() == nil {
		c.proxy.log.WarnContext(c.ctx, "a response broke off", "host", c.in.Host, "error", cause)
	}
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

// isUploading reports whether the caller has more of a request body to send over HTTP/1.
func (c *call) isUploading() bool {
	if c.in.ProtoMajor != 1 || c.in.ContentLength == 0 || c.bodyKept {
		return false
	}
	return c.upload == nil || !c.upload.ended.Load()
}

// finishUpload follows an early response. The instance gets the rest of the request body as long as
// it reads, and what is left is discarded. A close before that would cause a reset, and many
// clients read a response only after their upload (RFC 9112, section 9.6). response is nil after an
// error of the proxy.
func (c *call) finishUpload(response *http.Response) {
	c.completeResponse(response)
	go c.giveUpWhenStalled()
	defer context.AfterFunc(c.ctx, c.caller.reset)()
	if response != nil {
		concurrent.Receive(c.ctx, c.delivery.firstWritten)
	}
	_, _ = io.Copy(io.Discard, c.in.Body) // This is no progress, so it ends after stallTimeout.
	c.caller.endRead()                    // so that the last write of net/http fails without waiting
}

// completeResponse sends the end of the last response of an HTTP/1 connection. net/http would do
// that only when the handler returns, but the caller may wait for it before it ends its upload.
// net/http's own last chunk then fails on the closed side.
func (c *call) completeResponse(r *http.Response) {
	_ = c.flush()
	if r != nil && r.ContentLength < 0 && c.in.ProtoAtLeast(1, 1) && c.in.Method != http.MethodHead {
		c.caller.writeFields("0", r.Trailer) // the last chunk
	}
	_ = c.caller.CloseWrite()
}
