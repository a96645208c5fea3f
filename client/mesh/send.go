package mesh

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/lb"
)

// The reasons why this package ends a try.
var (
	errTryTimeout   error = timeoutError{}
	errRefused            = errors.New("the instance accepts no more requests on this connection")
	errNotConnected       = fmt.Errorf("no connection within half of the remaining time: %w", context.DeadlineExceeded)
	errHedgeLost          = errors.New("another try responded first")
)

// try is one request to one instance. Its result counts when the response headers arrive, because the body can be a
// stream that never ends. The try ends when the response body has been read or closed, or when there is no response.
type try struct {
	call    *call
	picked  lb.Call
	pool    *pool
	request *http.Request // a copy: the caller may change its request while a hedged try is still running
	body    *tryBody      // nil without a request body
	sending *sendTracker  // nil if the request may be sent more than once
	span    trace.Span
	start   time.Time
	cancel  context.CancelCauseFunc
	lost    atomic.Bool // another try of a hedged call responded first
	overdue bool        // it has used its share of the deadline; only the goroutine of the call uses this
	timer   tryTimer

	once     sync.Once
	status   int // of the response; 0 without one
	protocol string
}

func (c *call) newTry(pick func() (lb.Call, error)) (*try, error) {
	t := &try{call: c}
	for t.pool == nil { // It is nil if the instance was removed after it was chosen.
		var err error
		if t.picked, err = pick(); err != nil {
			return nil, err
		}
		if t.pool = c.transport.pools.acquire(endpointOf(c.service.name, t.picked.Instance())); t.pool == nil {
			t.picked.Done(lb.Outcome{Result: lb.Neutral})
		}
	}
	body, err := c.body.next()
	if err != nil {
		t.picked.Done(lb.Outcome{Result: lb.Neutral})
		t.pool.responded()
		t.pool.release()
		return nil, err
	}
	ctx, cancel := context.WithCancelCause(c.ctx)
	t.cancel = cancel
	ctx = c.transport.telemetry.startSpan(ctx, t)
	sendCtx := ctx
	if !c.idempotent {
		t.sending = &sendTracker{refused: func() { cancel(errRefused) }}
		sendCtx = t.sending.trace(ctx)
	}
	t.request = c.req.Clone(sendCtx)
	t.request.Trailer = c.req.Trailer // The caller can set its values while the body is read.
	t.request.Body = body
	if body != http.NoBody {
		t.body = newTryBody(ctx, body)
		t.request.Body = timedBody{t.body, &t.timer}
		if c.body.getBody != nil {
			t.request.GetBody = t.getBody
		}
	}
	c.transport.telemetry.inject(ctx, t.request)
	return t, nil
}

// getBody returns the body for net/http to send the request again on another connection.
func (t *try) getBody() (io.ReadCloser, error) {
	body, err := t.call.body.getBody()
	if err != nil {
		return nil, err
	}
	return timedBody{body, &t.timer}, nil
}

// send sends the request and waits for the response headers.
func (t *try) send() result {
	response, err := t.roundTrip() //nolint:bodyclose // the caller closes it
	t.pool.responded()
	if err != nil {
		r := result{try: t, err: err, sent: t.sending == nil || t.sending.sent()}
		t.call.service.throttle.accepted()
		t.end(err, t.resultOf(err))
		return r
	}
	t.status, t.protocol = response.StatusCode, protocolVersion(response.ProtoMajor, response.ProtoMinor)
	o := outcomeOf(response)
	t.picked.ResponseStarted(o)
	if o.Result == lb.Rejected {
		t.call.service.throttle.rejected(response.Status)
	} else {
		t.call.service.throttle.accepted()
	}
	if l := t.call.service.latencies; l != nil && o.Result == lb.Success {
		l.add(time.Since(t.start))
	}
	if conn, ok := response.Body.(io.ReadWriteCloser); ok { // An upgraded connection can be written after the last Read.
		response.Body = &upgradedBody{conn, t}
	} else if response.Body == http.NoBody {
		t.end(nil, lb.Neutral)
	} else {
		response.Body = &responseBody{response.Body, t}
	}
	return result{try: t, response: response, sent: true}
}

// roundTrip limits the time until the response headers arrive. Only the context of the caller limits the body.
func (t *try) roundTrip() (*http.Response, error) {
	t.timer.start(t.call.tryTimeout, func() { t.cancel(errTryTimeout) })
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

// sendTracker finds out whether an instance may have received a request. In doubt, it has: a request counts as not sent
// only if it got no connection, or if net/http knows that the instance did not handle it.
//
// In the second case, net/http sends the request again by itself, to the same instance. Over HTTP/1, this happens if a
// connection was closed while it was idle, and a new connection solves it. Over HTTP/2, the instance has refused the
// request, for example because it shuts down. Then the sendTracker ends the try, so that the call goes to another
// instance.
type sendTracker struct {
	refused func() // ends the try

	mu         sync.Mutex
	connected  bool
	sentHTTP2  bool // headers were sent over HTTP/2
	wasRefused bool
}

func (s *sendTracker) trace(ctx context.Context) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { s.setConnected(false) },
		GotConn: func(httptrace.GotConnInfo) { s.setConnected(true) },
		WroteHeaderField: func(name string, _ []string) {
			if name[0] == ':' { // Only HTTP/2 has such headers.
				s.mu.Lock()
				defer s.mu.Unlock()
				s.sentHTTP2 = true
			}
		},
	})
}

// setConnected records that the request waits for a connection or has got one. Both are a new start if it was sent
// before.
func (s *sendTracker) setConnected(connected bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sentHTTP2 && !s.wasRefused {
		s.wasRefused = true
		s.refused()
	}
	s.connected, s.sentHTTP2 = connected, false
}

func (s *sendTracker) sent() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sentHTTP2 || s.connected && !s.wasRefused
}
