package mesh

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/lb"
)

// statusError is the error that circuit breakers report for a response.
type statusError string

func (e statusError) Error() string { return "response with status " + escape.Line(string(e)) }

// isUnavailable reports whether a status says that the instance can't handle a request now.
// Another instance may.
func isUnavailable(status int) bool {
	return status == http.StatusBadGateway ||
		status == http.StatusServiceUnavailable ||
		status == http.StatusGatewayTimeout
}

// resultOf returns what an error instead of a response says about the instance.
func (t *try) resultOf(err error) lb.Result {
	ended := t.call.ended()
	if ended == nil && errors.Is(err, ErrPolicyTimeout) {
		ended = err
	}
	switch {
	case errors.Is(err, errStreamRefused):
		return lb.Rejected
	case errors.Is(err, errTryTimeout) && t.call.options.tryTimeout != nil:
		return lb.Expired // Like a deadline, the short timeout of one call must not open the breaker for all calls.
	case errors.Is(err, errTryTimeout):
		return lb.TimedOut
	case errors.Is(err, errLost) || errors.Is(err, errClosedAgain) || errors.Is(ended, context.Canceled) ||
		t.isInvalid(err) || isLocal(err):
		return lb.Neutral
	case errors.Is(err, net.ErrClosed):
		return lb.Neutral // net/http or the pool has closed the connection. The error does not tell why.
	case ended == nil && t.sending.http2 && t.sending.connected && !isNetworkError(err):
		return lb.ServerError // The connection works, but the stream of this request was reset.
	case ended == nil:
		return lb.ByError
	case t.body.blocked():
		return lb.Neutral // The instance could not respond yet, because the caller had not provided the whole body.
	default:
		return lb.Expired
	}
}

// isInvalid reports whether a try has failed because of its request. The errors of net/http have no
// types for that. But it either rejects such a request before it asks for a connection, or fails to
// write it although the connection works.
func (t *try) isInvalid(err error) bool {
	if t.request.Context().Err() != nil || t.call.ended() != nil {
		return false
	}
	return t.body.failed() || !t.sending.asked || (t.sending.writeFailed() && !isNetworkError(err))
}

func isNetworkError(err error) bool {
	_, ok := errors.AsType[*net.OpError](err)
	return ok || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, net.ErrClosed)
}

func isReadError(err error) bool {
	if e, ok := errors.AsType[*net.OpError](err); ok {
		return e.Op == "read"
	}
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

// isLocal reports whether a dial has failed because of this machine or the caller, for example for
// lack of file descriptors.
func isLocal(err error) bool {
	_, wrongNetwork := errors.AsType[*net.AddrError](err)
	return wrongNetwork || isIdentityError(err) ||
		errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.EADDRNOTAVAIL)
}

// outcomeOf returns what a response says about the instance.
func (t *try) outcomeOf(r *http.Response) lb.Outcome {
	if t.call.isAbandoned() {
		return lb.Outcome{Result: lb.Neutral}
	}
	o := lb.Outcome{Result: lb.Success}
	switch code := statusOf(r); {
	case code == http.StatusTooManyRequests ||
		(code == http.StatusServiceUnavailable && r.Header.Get("Retry-After") != ""):
		o.Result = lb.Rejected
	case isUnavailable(code):
		o.Result = lb.Failure
	case code == http.StatusNotImplemented || code == http.StatusHTTPVersionNotSupported:
	case code >= http.StatusInternalServerError:
		o.Result = lb.ServerError
	}
	if o.Result != lb.Success {
		o.Err = statusError(r.Status)
		if r.StatusCode == http.StatusOK {
			o.Err = grpcError(r.Header)
		}
	}
	return o
}

// resultOfBody returns what the end of a response body says about the instance. All streams of a
// server break when it restarts. That says nothing about new ones.
func (t *try) resultOfBody() lb.Result {
	stalled := t.response.ContentLength > 0 && errors.Is(t.call.ended(), context.DeadlineExceeded)
	if stalled || (t.request.Context().Err() == nil && !t.call.isAbandoned() && time.Since(t.start) < lb.FairTime) {
		return lb.ServerError
	}
	return lb.Neutral
}

// grpcStatusHeader is in the trailers of a response of gRPC, or in its headers if the response has
// no messages.
const grpcStatusHeader = "Grpc-Status"

// statusOf returns the status by which a response is judged. gRPC has the status 200 even for
// errors. If only that counted, an instance that fails immediately would look like the fastest one,
// and get all calls.
func statusOf(r *http.Response) int {
	if r.StatusCode != http.StatusOK {
		return r.StatusCode
	}
	return grpcStatus(r.Header)
}

// grpcStatus translates the codes of gRPC that say something about the instance, as package
// grpcresolver judges them. It returns 200 for all others.
func grpcStatus(h http.Header) int {
	switch h.Get(grpcStatusHeader) {
	case "14": // UNAVAILABLE
		return http.StatusServiceUnavailable
	case "8": // RESOURCE_EXHAUSTED
		return http.StatusTooManyRequests
	case "2", "12", "13", "15": // UNKNOWN, UNIMPLEMENTED, INTERNAL, DATA_LOSS
		return http.StatusInternalServerError
	default:
		return http.StatusOK
	}
}

func grpcError(h http.Header) error { return statusError(h.Get(grpcStatusHeader) + " of gRPC") }
