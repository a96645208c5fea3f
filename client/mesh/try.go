package mesh

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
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

// try is one request to one instance. Its result counts when the response headers arrive, because
// the body can be a stream that never ends. The try ends when the response body has been read or
// closed, or when there is no response.
type try struct {
	call     *call
	group    *tryGroup
	picked   lb.Call
	pool     *pool
	request  *http.Request
	response *http.Response
	body     *tryBody // nil if the body is empty or small
	span     trace.Span
	start    time.Time
	cancel   context.CancelCauseFunc
	timer    tryTimer
	permit   atomic.Int64 // 0 until the try has one
	slow     bool         // only the group uses this
	sending  sending
	report   tryReport
	once     sync.Once

	responseBody responseBody // here to save an allocation
}

// startTry chooses an instance and reserves what the try needs.
// The caller must call send on the returned try.
func (c *call) startTry(g *tryGroup, pick func() (lb.Call, error)) (_ *try, err error) {
	t := &try{call: c, group: g}
	for t.pool == nil { // It is nil if the instance was removed after it was chosen.
		if t.picked, err = pick(); err != nil {
			return nil, err
		}
		if err := c.refuseIfPlain(&t.picked); err != nil {
			return nil, err
		}
		if t.pool = c.transport.pools.acquire(c.service.name, endpointOf(t.picked.Instance())); t.pool == nil {
			t.picked.Done(lb.Outcome{Result: lb.Neutral})
		}
	}
	if c.tries == 0 {
		c.configure(t.picked.Policy())
	}
	t.start = time.Now()
	t.report.retry = c.tries > 0
	ctx, cancel := context.WithCancelCause(c.ctx)
	t.cancel = cancel
	ctx = c.transport.telemetry.startTry(ctx, t, c.tries)
	t.sending.canMove = c.maxRetries > 0 && c.tries == 0
	t.request = c.req.WithContext(t.withHooks(ctx))
	// The caller may change its request while a try that has lost is still running.
	if c.tries > 0 || c.hedging != nil {
		t.request = t.request.Clone(t.request.Context())
		t.request.Trailer = c.req.Trailer // The caller can set its values while the body is read.
	}
	c.transport.telemetry.addTraceHeaders(t.request)
	t.setBody(c.body.next())
	c.tried.Add(cmp.Or(t.picked.Instance().ID, t.pool.address))
	c.tries++
	if a := c.options.abandoned; a != nil {
		a.latest.Store(t)
	}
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
		timedOut := judged == lb.TimedOut || (judged == lb.Expired && time.Since(t.start) >= lb.FairTime)
		if timedOut && t.sending.http2 && t.pool.responses.Load() == responses {
			// The connection may be dead. Over HTTP/1, a canceled request closes it.
			// Over HTTP/2, it would be used until TCP gives up.
			t.call.transport.pools.replace(t.call.service.name, t.pool)
		}
		t.recordHeaders(err, judged)
		t.end(err, judged)
		return r
	}
	t.pool.responses.Add(1)
	t.response = response
	t.recordHeaders(nil, lb.Success)
	if t.body != nil && !isUnavailable(t.call.statusOf(response)) {
		if borrowed, ok := t.body.ReadCloser.(*borrowedBody); ok {
			borrowed.keep() // No retry follows. An early response can end the try before net/http begins to read.
		}
	}
	t.picked.ResponseStarted(t.outcomeOf(response))
	// An upgraded connection can be written after the last Read.
	if conn, ok := response.Body.(io.ReadWriteCloser); ok {
		response.Body = &upgradedBody{conn, t}
	} else if response.Body == http.NoBody {
		t.end(nil, lb.Success)
	} else {
		t.responseBody = responseBody{response.Body, t}
		response.Body = &t.responseBody
	}
	return result{try: t, response: response, sent: true}
}

// roundTrip limits the time until the response headers arrive.
// Only the context of the caller limits the body.
func (t *try) roundTrip() (*http.Response, error) {
	if limit := t.call.tryTimeout; limit > 0 {
		t.timer.start(limit, func() { t.cancel(errTryTimeout) })
	}
	var callTimer *time.Timer
	if c := t.call; c.timeout > 0 {
		callTimer = time.AfterFunc(c.timeout-time.Since(c.start), func() { t.cancel(ErrPolicyTimeout) })
	}
	response, err := t.pool.transport.RoundTrip(t.request)
	var timeout error
	if t.timer.stop() {
		timeout = errTryTimeout
	}
	if callTimer != nil && !callTimer.Stop() {
		timeout = ErrPolicyTimeout
	}
	if timeout != nil && err == nil {
		response.Body.Close() // The timeout cancels the context, so the body can't be read.
		return nil, timeout
	}
	if ctx := t.request.Context(); err != nil && ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	if e, ok := errors.AsType[tls.RecordHeaderError](err); ok && string(e.RecordHeader[:]) == "HTTP/" {
		err = http.ErrSchemeMismatch // as http.Client does, but it does not look into a TryError
	}
	if hidden := t.hiddenWriteError(err); hidden != nil {
		err = hidden
	}
	return response, err
}

// hiddenWriteError returns why net/http has refused to write the request, if net/http has returned
// another error instead. Otherwise it returns nil.
//
// Over HTTP/1, net/http closes the connection after a failed write, which makes its pending read
// fail too. RoundTrip returns whichever of the two errors it notices first. Only the error of the
// write tells that the request is invalid.
func (t *try) hiddenWriteError(err error) error {
	hasHTTP1Connection := t.sending.connected && !t.sending.http2
	if !hasHTTP1Connection || !isReadError(err) {
		return nil
	}
	if t.body.failed() {
		return nil // The error comes from the request body, not from the connection.
	}
	writeError := t.sending.writeError.Load()
	if writeError == nil || isNetworkError(*writeError) {
		return nil
	}
	return *writeError
}

// end ends the try. Only the first call has an effect.
func (t *try) end(err error, r lb.Result) {
	t.once.Do(func() {
		t.picked.Done(lb.Outcome{Err: err, Result: r, NoConnection: !t.sending.connected})
		t.call.transport.telemetry.endTry(t, err)
		if t.report.endsCall && t.call.streamTimer != nil {
			t.call.streamTimer.Stop()
		}
		t.pool.release()
		t.cancel(nil)
	})
}

// sending follows what net/http does with the request of a try. In doubt, the instance has received
// the request: it counts as not sent only if it got no connection, or if net/http knows that the
// instance did not handle it.
//
// net/http can send a request again by itself, to the same instance:
//
//   - Over HTTP/1, if a connection that was used before breaks. It retries on each idle connection.
//     It does so with a request that is not idempotent only if nothing of it was written.
//   - Over HTTP/2, if the instance has refused the request, for example because it shuts down.
//
// It calls getConn and gotConn in the goroutine of RoundTrip, so their fields need no lock.
type sending struct {
	trace   httptrace.ClientTrace
	outer   *httptrace.ClientTrace // of the caller; can be nil
	canMove bool                   // whether a refused request goes to another instance

	asked     bool // whether net/http has asked for a connection
	connected bool // whether the request has a connection now
	resent    bool // whether the request may have been received on an earlier connection
	http2     bool // of the last connection
	reused    bool // of the last connection

	conn   *pooledConn // the last connection, unless it has TLS
	offset int64       // how many bytes it had written before this request

	wrote      atomic.Bool
	writeError atomic.Pointer[error] // on the last connection; nil unless net/http has failed to write the request
}

// withHooks returns a context with the hooks of the try, which call those of the caller. Package
// httptrace would join the two by reflection, which takes 5% of the CPU time of a call through the
// proxy.
func (t *try) withHooks(ctx context.Context) context.Context {
	s := &t.sending
	if s.outer = httptrace.ContextClientTrace(ctx); s.outer != nil {
		s.trace = *s.outer
		ctx = withoutHooks{ctx}
	}
	s.trace.GetConn = t.getConn
	s.trace.GotConn = t.gotConn
	s.trace.WroteRequest = t.wroteRequest
	return httptrace.WithClientTrace(ctx, &s.trace)
}

// withoutHooks hides the hooks of a context from package httptrace.
type withoutHooks struct{ context.Context }

func (c withoutHooks) Value(key any) any {
	value := c.Context.Value(key)
	if _, ok := value.(*httptrace.ClientTrace); ok {
		return nil
	}
	return value
}

func (t *try) getConn(address string) {
	s := &t.sending
	wroteNothing := s.conn != nil && s.conn.written.Load() == s.offset
	if s.connected && !s.http2 && !wroteNothing {
		s.resent = t.call.idempotent
		t.pool.transport.CloseIdleConnections() // They may be broken as well. net/http gives up after a new connection.
	}
	s.asked = true
	s.connected = false
	if s.outer != nil && s.outer.GetConn != nil {
		s.outer.GetConn(address)
	}
}

func (t *try) gotConn(info httptrace.GotConnInfo) {
	s, c := &t.sending, t.call
	refused := s.http2 // A request leaves a connection of HTTP/2 only if the instance has refused it.
	s.asked = true
	s.connected = true
	s.http2 = t.pool.isHTTP2(info.Conn)
	s.reused = info.Reused
	s.writeError.Store(nil)
	if s.conn, _ = info.Conn.(*pooledConn); s.conn != nil {
		s.offset = s.conn.written.Load()
	}
	switch {
	case t.permit.Load() == 0:
		if !t.group.takePermit(t) {
			t.abort(info.Conn, errLost)
		}
	case refused && s.canMove:
		t.abort(info.Conn, errStreamRefused)
	case s.resent && c.retries.Add(1) > int64(max(1, c.maxRetries)):
		t.abort(info.Conn, errClosedAgain)
	case s.resent:
		c.service.budget.spend() // A plain client would send the request, so an exhausted budget does not prevent that.
	}
	if s.outer != nil && s.outer.GotConn != nil {
		s.outer.GotConn(info)
	}
}

// abort ends a try that has just got a connection, before anything is sent. Over HTTP/2, net/http
// looks at the context before it writes. Over HTTP/1 it does not, so the connection is closed.
func (t *try) abort(conn net.Conn, cause error) {
	t.cancel(cause)
	t.sending.connected = false
	if t.body != nil {
		_ = t.body.Close() // Another try may need it.
	}
	if !t.sending.http2 {
		_ = conn.Close()
	}
}

func (t *try) wroteRequest(info httptrace.WroteRequestInfo) {
	s := &t.sending
	s.wrote.Store(true)
	if info.Err != nil {
		s.writeError.Store(new(info.Err))
	}
	if s.outer != nil && s.outer.WroteRequest != nil {
		s.outer.WroteRequest(info)
	}
}

// writeFailed reports whether net/http could not write the request. Over HTTP/2, an error of a
// write can also be a reset by the instance. So only headers count there that net/http has rejected
// on a connection that worked before.
func (s *sending) writeFailed() bool {
	if s.http2 {
		return s.connected && s.reused && !s.wrote.Load()
	}
	return s.connected && s.writeError.Load() != nil
}

// isHTTP2 reports whether net/http uses HTTP/2 on a connection of the pool.
func (p *pool) isHTTP2(conn net.Conn) bool {
	if c, ok := conn.(*tls.Conn); ok {
		return c.ConnectionState().NegotiatedProtocol == "h2"
	}
	protocols := p.transport.Protocols
	return protocols != nil && protocols.UnencryptedHTTP2() && !protocols.HTTP1()
}
