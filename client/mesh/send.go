package mesh

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/lb"
)

// Further reasons why this package ends a try.
var (
	errStreamRefused = errors.New("the instance accepts no more requests on this connection")
	errClosedAgain   = errors.New("the instance closed the connection without a response")
	errLost          = errors.New("another try was faster")
)

// try is one request to one instance. Its result counts when the response headers arrive, because the body can be a
// stream that never ends. The try ends when the response body has been read or closed, or when there is no response.
type try struct {
	call     *call
	attempt  *attempt
	picked   lb.Call
	pool     *pool
	request  *http.Request
	response *http.Response
	body     *tryBody // nil if the body is empty or small
	span     trace.Span
	start    time.Time
	cancel   context.CancelCauseFunc
	timer    tryTimer
	turn     atomic.Int64 // 0 until the try has one
	slow     bool         // only the attempt uses this
	sending  sending
	once     sync.Once

	responseBody responseBody // here to save an allocation
}

// startTry chooses an instance and reserves what the try needs. The caller must call send on the returned try.
func (c *call) startTry(a *attempt, pick func() (lb.Call, error)) (_ *try, err error) {
	if !c.service.throttle.admit() {
		increment(c.ctx, c.transport.telemetry.throttles, c.service.name)
		return nil, c.service.throttle.err()
	}
	t := &try{call: c, attempt: a}
	for t.pool == nil { // It is nil if the instance was removed after it was chosen.
		if t.picked, err = pick(); err != nil {
			c.service.throttle.count(lb.Outcome{})
			return nil, err
		}
		if t.pool = c.transport.pools.acquire(endpointOf(c.service.name, t.picked.Instance())); t.pool == nil {
			t.picked.Done(lb.Outcome{Result: lb.Neutral})
		}
	}
	t.start = time.Now()
	ctx, cancel := context.WithCancelCause(c.ctx)
	t.cancel = cancel
	ctx = c.transport.telemetry.startTry(ctx, t, c.tries)
	t.sending.trace = httptrace.ClientTrace{GetConn: t.getConn, GotConn: t.gotConn, WroteRequest: t.wroteRequest}
	t.sending.canMove = c.maxRetries > 0 && c.tries == 0
	t.request = c.req.WithContext(httptrace.WithClientTrace(ctx, &t.sending.trace))
	if c.tries > 0 || c.hedging != nil { // The caller may change its request while a try that has lost is still running.
		t.request = t.request.Clone(t.request.Context())
		t.request.Trailer = c.req.Trailer // The caller can set its values while the body is read.
	}
	c.transport.telemetry.addTraceHeaders(t.request)
	t.setBody(c.body.next())
	c.tried.Add(cmp.Or(t.picked.Instance().ID, t.pool.address))
	c.tries++
	return t, nil
}

// send sends the request and waits for the response headers.
func (t *try) send() result {
	responses := t.pool.responses.Load()
	response, err := t.roundTrip() //nolint:bodyclose // the caller closes it
	t.pool.responded()
	if err != nil {
		r := result{try: t, err: err, sent: t.sending.connected || t.sending.resent, invalid: t.isInvalid(err)}
		judged := t.resultOf(err)
		timedOut := judged == lb.TimedOut || judged == lb.Expired && time.Since(t.start) >= lb.FairTime
		if timedOut && t.sending.http2 && t.pool.responses.Load() == responses {
			// The connection may be dead. Over HTTP/1, a canceled request closes it. Over HTTP/2, it would be used until TCP gives up.
			t.call.transport.pools.replace(t.pool)
		}
		t.call.service.throttle.count(lb.Outcome{})
		t.end(err, judged)
		return r
	}
	t.pool.responses.Add(1)
	t.response = response
	o := outcomeOf(response)
	t.picked.ResponseStarted(o)
	t.call.service.throttle.count(o)
	if l := t.call.service.latencies; l != nil && o.Result == lb.Success {
		l.add(time.Since(t.start))
	}
	if conn, ok := response.Body.(io.ReadWriteCloser); ok { // An upgraded connection can be written after the last Read.
		response.Body = &upgradedBody{conn, t}
	} else if response.Body == http.NoBody {
		t.end(nil, lb.Success)
	} else {
		t.responseBody = responseBody{response.Body, t}
		response.Body = &t.responseBody
	}
	return result{try: t, response: response, sent: true}
}

// roundTrip limits the time until the response headers arrive. Only the context of the caller limits the body.
func (t *try) roundTrip() (*http.Response, error) {
	if limit := t.call.tryTimeout; limit > 0 {
		t.timer.start(limit, func() { t.cancel(errTryTimeout) })
	}
	response, err := t.pool.transport.RoundTrip(t.request)
	if timedOut := t.timer.stop(); timedOut && err == nil {
		response.Body.Close() // The timeout has canceled the context, so the body can't be read.
		return nil, errTryTimeout
	}
	if ctx := t.request.Context(); err != nil && ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	if e, ok := errors.AsType[tls.RecordHeaderError](err); ok && string(e.RecordHeader[:]) == "HTTP/" {
		err = http.ErrSchemeMismatch // as http.Client does, but it does not look into a TryError
	}
	return response, err
}

// end ends the try. Only the first call has an effect.
func (t *try) end(err error, r lb.Result) {
	t.once.Do(func() {
		t.picked.Done(lb.Outcome{Err: err, Result: r})
		t.call.transport.telemetry.endTry(t, err)
		t.pool.release()
		t.cancel(nil)
	})
}
