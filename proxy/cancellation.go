package proxy

import (
	"context"
	"fmt"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
)

// A caller that closes its side of the connection has canceled its call. But some callers do not
// wait for a response, so the request is delivered first. Therefore a call can't use the context of
// its request.

var errCallerDisconnected = fmt.Errorf("caller closed the connection: %w", context.Canceled)

// cancellation cancels a call when its caller has left and its request is delivered.
type cancellation struct {
	ctx          context.Context
	cancel       context.CancelCauseFunc
	delivered    chan struct{} // see [call.allowCancel]
	stopWatching func() bool   // whether the caller leaves
}

// newCancellation returns a cancellation for a caller that leaves when connected ends. The delivery
// may then take as long as limit says.
func (p *Proxy) newCancellation(connected context.Context, limit func() time.Duration) *cancellation {
	ctx, cancel := context.WithCancelCause(p.lifetime)
	delivered := make(chan struct{}, 1)
	stopWatching := context.AfterFunc(connected, func() {
		defer cancel(errCallerDisconnected)
		select {
		case <-delivered:
		case <-time.After(limit()):
		case <-ctx.Done():
		}
	})
	return &cancellation{ctx, cancel, delivered, stopWatching}
}

// end cancels what is left of a call over HTTP/2 that has returned. That is cheaper than the
// goroutine which the end of its stream would start.
func (c *cancellation) end() {
	c.stopWatching()
	c.cancel(errCallerDisconnected)
}

// http1Cancellation returns the cancellation that the calls of a connection share. One for each
// call would add a twentieth to their CPU time.
func (c *call) http1Cancellation() *cancellation {
	if shared := c.caller.cancellation; shared != nil {
		select {
		case <-shared.delivered: // Drop the signal of the previous request.
		default:
		}
		if c.caller.reading.Err() == nil {
			return shared
		}
		shared.cancel(errCallerDisconnected) // That may have happened already, so this call needs its own.
	}
	c.caller.cancellation = c.proxy.newCancellation(c.caller.reading, func() time.Duration { return stallTimeout })
	return c.caller.cancellation
}

// http2Cancellation returns the cancellation of a stream. net/http does not tell when it has sent
// a request, so a caller that closes may be followed by a wait of brokenTimeout.
func (c *call) http2Cancellation() *cancellation {
	return c.proxy.newCancellation(c.in.Context(), func() time.Duration {
		if c.isStreamCanceled() {
			return 0
		}
		return brokenTimeout
	})
}

// allowCancel says that an instance has got the whole request, or that none will.
// Any goroutine may call it.
func (c *call) allowCancel() { concurrent.Notify(c.cancellation.delivered) }

// isStreamCanceled reports whether the request has ended although its connection is open, as after
// RST_STREAM in HTTP/2.
func (c *call) isStreamCanceled() bool {
	return c.in.Context().Err() != nil && c.caller.reading.Err() == nil
}
