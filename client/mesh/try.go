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

	"github.com/musterhq/muster/lb"
)

// The reasons why this package ends a try.
var (
	errTryTimeout   error = timeoutError{}
	errRefused            = errors.New("the instance accepts no more requests on this connection")
	errNotConnected       = fmt.Errorf("no connection within half of the remaining time: %w", context.DeadlineExceeded)
	errHedgeLost          = errors.New("another try responded first")
)

// timeoutError matches [context.DeadlineExceeded].
type timeoutError struct{}

func (timeoutError) Error() string        { return "no response within the timeout of a try" }
func (timeoutError) Timeout() bool        { return true }
func (timeoutError) Is(target error) bool { return target == context.DeadlineExceeded }

// statusError is the error that circuit breakers report for a response.
type statusError string

func (e statusError) Error() string { return "response with status " + string(e) }

// try is one request to one instance. Its result counts when the response headers arrive, because the body can be a
// stream that never ends. The try ends when the response body has been read or closed, or when there is no response.
type try struct {
	call    *call
	picked  lb.Call
	pool    *pool
	request *http.Request // a copy: the caller may change its request while a hedged try is still running
	body    *tryBody      // nil without a request body
	sending *sendTracker  // nil if the request may be sent more than once
	span    span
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
		if t.pool = c.transport.pools.acquire(endpointOf(t.picked.Instance())); t.pool == nil {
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
		l.add(time.Since(t.span.start))
	}
	switch body := response.Body.(type) {
	case io.ReadWriteCloser: // An upgraded connection can be written after the last Read.
		response.Body = &upgradedBody{body, t}
	default:
		if body == http.NoBody {
			t.end(nil, lb.Neutral)
		} else {
			response.Body = &responseBody{body, t}
		}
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

// tryTimer measures how long a try has waited for its instance without progress. It is safe for concurrent use.
type tryTimer struct {
	mu      sync.Mutex
	limit   time.Duration
	timer   *time.Timer // nil without a limit, and after the end
	since   time.Time   // zero while the try does not wait for the instance
	expired bool
}

// start starts the timer. It calls expire when the limit is reached; 0 means no limit.
func (t *tryTimer) start(limit time.Duration, expire func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.limit, t.since = limit, time.Now()
	if limit > 0 {
		t.timer = time.AfterFunc(limit, func() {
			t.mu.Lock()
			defer t.mu.Unlock()
			if t.timer != nil {
				t.expired = true
				expire()
			}
		})
	}
}

func (t *tryTimer) pause() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.since = time.Time{}
	if t.timer != nil {
		t.timer.Stop()
	}
}

func (t *tryTimer) restart() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.since = time.Now()
	if t.timer != nil {
		t.timer.Reset(t.limit)
	}
}

func (t *tryTimer) waited() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.since.IsZero() {
		return 0
	}
	return time.Since(t.since)
}

// stop ends the limit and reports whether it was reached.
func (t *tryTimer) stop() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.timer != nil {
		t.timer.Stop()
		t.timer = nil
	}
	return t.expired
}

// timedBody is a request body that restarts a timer: net/http reads more only when it has sent the last part.
type timedBody struct {
	io.ReadCloser
	timer *tryTimer
}

func (b timedBody) Read(p []byte) (int, error) {
	b.timer.pause()
	defer b.timer.restart()
	return b.ReadCloser.Read(p)
}

// resultOf returns what an error instead of a response says about the instance.
func (t *try) resultOf(err error) lb.Result {
	switch {
	case errors.Is(err, errRefused):
		return lb.Rejected
	case errors.Is(err, errTryTimeout) && t.call.options.tryTimeout != nil:
		return lb.Expired // Like a deadline, the short timeout of one call must not open the breaker for all calls.
	case errors.Is(err, errTryTimeout):
		return lb.TimedOut
	case t.lost.Load() || errors.Is(t.call.ctx.Err(), context.Canceled) || t.call.body.failed():
		return lb.Neutral
	case t.request.Context().Err() == nil:
		return lb.ByError
	case t.body.blocked():
		return lb.Neutral // The instance could not respond yet, because the caller had not provided the whole body.
	default:
		return lb.Expired
	}
}

// outcomeOf returns what a response says about the instance. It removes the load report from the headers: a report is
// for one hop, and a gateway that passes the headers on must not report the load of another server as its own.
func outcomeOf(r *http.Response) lb.Outcome {
	load, _ := lb.ParseLoad(r.Header.Get(lb.LoadHeader)) // An invalid report counts as none.
	r.Header.Del(lb.LoadHeader)
	o := lb.Outcome{Result: lb.Success, Load: load}
	switch code := r.StatusCode; {
	case code == http.StatusTooManyRequests || code == http.StatusServiceUnavailable && r.Header.Get("Retry-After") != "":
		o.Result = lb.Rejected
	case code == http.StatusBadGateway || code == http.StatusServiceUnavailable || code == http.StatusGatewayTimeout:
		o.Result = lb.Failure
	case code == http.StatusNotImplemented || code == http.StatusHTTPVersionNotSupported:
	case code >= http.StatusInternalServerError:
		o.Result = lb.ServerError
	}
	if o.Result != lb.Success {
		o.Err = statusError(r.Status)
	}
	return o
}

// resultOfBody returns what the end of a response body says about the instance. All streams of a server break when it
// restarts. That says nothing about new ones.
func (t *try) resultOfBody() lb.Result {
	if t.request.Context().Err() != nil || time.Since(t.span.start) >= lb.FairTime {
		return lb.Neutral
	}
	return lb.ServerError
}

// end ends the try. Only the first call has an effect.
func (t *try) end(err error, r lb.Result) {
	t.once.Do(func() {
		t.picked.Done(lb.Outcome{Err: err, Result: r})
		t.call.transport.telemetry.endSpan(t, err)
		t.pool.release()
		t.cancel(nil)
	})
}

// responseBody ends its try when it has been read or closed. The context of the try must not be canceled before.
type responseBody struct {
	io.ReadCloser
	try *try
}

func (b *responseBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err == io.EOF {
		b.try.end(nil, lb.Neutral)
	} else if err != nil {
		b.try.end(err, b.try.resultOfBody())
	}
	return n, err
}

func (b *responseBody) Close() error {
	err := b.ReadCloser.Close()
	b.try.end(nil, lb.Neutral)
	return err
}

// upgradedBody is the connection of a response with status 101.
type upgradedBody struct {
	io.ReadWriteCloser
	try *try
}

// CloseWrite closes the sending side. A reverse proxy that does not find this method closes both sides.
func (b *upgradedBody) CloseWrite() error { return closeWrite(b.ReadWriteCloser) }

func (b *upgradedBody) Close() error {
	err := b.ReadWriteCloser.Close()
	b.try.end(nil, lb.Neutral)
	return err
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
