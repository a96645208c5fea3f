package apiclient

import (
	"context"
	"errors"
	"net/http/httptrace"
	"sync/atomic"
	"time"
)

// connRequest follows the connections of a request. It reaches the [dialer] in the context.
type connRequest struct {
	waiting   atomic.Bool // it needs a connection now
	connected atomic.Bool // it has had one, so it may have been sent
}

type connRequestKey struct{}

// followConnection returns the context for the HTTP request of a try. It ends with ctx, unless the request was sent and another try has
// overtaken it. To cancel it would close its connection, and a new one costs a slow node much more than the response.
func (c *Client) followConnection(ctx context.Context) (_ context.Context, request *connRequest, release func()) {
	request = new(connRequest)
	detached, cancel := context.WithCancelCause(context.WithValue(context.WithoutCancel(ctx), connRequestKey{}, request))
	stop := context.AfterFunc(ctx, func() {
		if request.connected.Load() && errors.Is(context.Cause(ctx), errOvertaken) {
			select {
			case <-time.After(slowClusterTimeout):
			case <-detached.Done():
			case <-c.open.Done():
			}
		}
		cancel(context.Cause(ctx))
	})
	trace := &httptrace.ClientTrace{
		GetConn: func(string) { request.waiting.Store(true) },
		GotConn: func(httptrace.GotConnInfo) {
			request.waiting.Store(false)
			request.connected.Store(true)
		},
	}
	return httptrace.WithClientTrace(detached, trace), request, func() {
		request.waiting.Store(false)
		stop()
		cancel(nil)
	}
}
