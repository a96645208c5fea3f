package mesh

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/musterhq/muster/lb"
)

// statusError is the error that circuit breakers report for a response.
type statusError string

func (e statusError) Error() string { return "response with status " + string(e) }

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
	if t.request.Context().Err() != nil || time.Since(t.start) >= lb.FairTime {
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
