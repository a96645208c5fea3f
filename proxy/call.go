package proxy

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/internal/client/mesh/proxied"
)

// call is one request of a caller, with its response.
type call struct {
	*reverseProxy
	caller *callerConn
	w      http.ResponseWriter
	in     *http.Request

	ctx          context.Context // for the requests to instances
	start        time.Time
	forMesh      proxied.Call
	cancellation *cancellation

	// These are set before the request is sent.
	streamed *streamedBody // nil unless the request body is streamed
	bodyKept bool          // whether the request body is in memory

	// These are set by an [instanceConn].
	upload       *upload // of the last try; a streamed body has only one try at a time
	upgraded     atomic.Pointer[upgradedConn]
	bodyHasBegun atomic.Bool // whether a part of the last response body has arrived with its headers

	interim      sync.Mutex // held while a status 1xx is passed on
	interimEnded bool       // whether it is too late for that
}

type callKey struct{}

// callOf returns the call of a request that the proxy sends.
func callOf(ctx context.Context) *call { return ctx.Value(callKey{}).(*call) }

func (rp *reverseProxy) newCall(w http.ResponseWriter, r *http.Request) *call {
	c := &call{
		reverseProxy: rp,
		caller:       callerOf(r),
		w:            w,
		in:           r,
		start:        time.Now(),
	}
	c.forMesh.Untrusted = c.caller.port.isIngress()
	c.forMesh.NewConn = rp.newConn
	if r.ProtoMajor == 2 {
		c.caller.useHTTP2()
		c.cancellation = c.http2Cancellation()
		c.ctx = c.withInterimResponses(c.cancellation.ctx)
	} else {
		c.cancellation = c.http1Cancellation()
		c.ctx = context.WithValue(c.cancellation.ctx, callKey{}, c)
	}
	c.ctx = proxied.NewContext(c.ctx, &c.forMesh)
	if span := trace.SpanFromContext(r.Context()); span.SpanContext().IsValid() {
		c.ctx = trace.ContextWithSpan(c.ctx, span)
	}
	return c
}

func (rp *reverseProxy) serve(w http.ResponseWriter, r *http.Request) {
	c := rp.newCall(w, r)
	defer c.allowCancel()
	if r.ProtoMajor == 2 {
		defer c.cancellation.end()
	}

	response, err := c.roundTrip()
	c.endInterimResponses()
	if err == nil && response.StatusCode == http.StatusSwitchingProtocols {
		err = c.upgrade(response)
		response.Body.Close()
		if err == nil {
			return
		}
		response = nil
	}
	if response != nil {
		defer response.Body.Close()
	}
	rp.proxy.announceStop(w)
	if c.isUploading() {
		c.respondEarly(response, err)
	} else {
		c.respond(response, err)
	}
}

// respond sends the caller the result of [call.roundTrip].
func (c *call) respond(response *http.Response, err error) {
	if err != nil {
		writeError(c.w, c.in, err)
	} else if err := c.writeResponse(response); err != nil {
		c.breakOff(err)
	}
}

// roundTrip makes the call, and counts it. It returns when the response headers have arrived.
func (c *call) roundTrip() (response *http.Response, err error) {
	host := c.caller.hostFor(c.in)
	service, err := c.proxy.destination(c.ctx, c.in)
	if err == nil {
		response, err = c.send(service, host)
	}
	var code string
	switch {
	case err == nil:
		code = strconv.Itoa(response.StatusCode)
	case c.ctx.Err() != nil, errors.Is(err, errRequestBody) && c.in.Context().Err() != nil:
		code = "canceled"
	default:
		code = strconv.Itoa(classify(err).status)
		c.proxy.recordError(c.ctx, service, host, err)
	}
	c.proxy.countRequest(service, code, time.Since(c.start))
	return response, err
}

func (c *call) send(service, host string) (*http.Response, error) {
	if scheme := c.in.URL.Scheme; !slices.Contains([]string{"", "http", "ws"}, scheme) {
		return nil, fmt.Errorf("%w: scheme %q is not http or ws; use CONNECT for TLS", errUnsupported, scheme)
	}
	if c.in.URL.Opaque != "" { // It would go to the instance as it is, and could name another host there.
		return nil, fmt.Errorf("%w: request target must be a path or a URL with a host", errUnsupported)
	}
	r := c.newRequest(withDestination(c.ctx, service), host)
	if err := prepareBody(r); err != nil {
		return nil, err
	}
	c.streamed, _ = r.Body.(*streamedBody)
	c.bodyKept = c.streamed == nil

	response, err := c.transport.RoundTrip(r)
	if c.bodyKept { // A streamed body can outlast the response headers.
		c.allowCancel()
	}
	if retries := c.forMesh.Tries - 1; retries > 0 {
		c.proxy.metrics.retries.WithLabelValues(service).Add(float64(retries))
	}
	if err != nil && service == "" {
		if bodyErr := c.streamed.failure(); bodyErr != nil {
			err = bodyErr
		}
		return nil, hostError(host, err)
	}
	return response, err
}
