package mesh

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/client/outcome"
	"github.com/musterhq/muster/internal/client/retry"
)

// This file adds to package outcome what only the try knows: who has interrupted it.

// judgeError returns the outcome of a try that has an error instead of a connection or a response.
func (t *try) judgeError(err error) outcome.Outcome {
	if err := t.interruption(); err != nil {
		return outcome.Outcome{Cause: t.causeOfInterruption(err), NoConnection: !t.connected, Err: err}
	}
	if !t.connected {
		return outcome.OfDial(err)
	}
	if bodyErr := t.body.failure(); bodyErr != nil {
		return outcome.Outcome{Cause: outcome.InvalidRequest, Err: bodyErr}
	}
	o := outcome.OfRoundTrip(err)
	if o.Cause == outcome.StreamReset && t.call.grpcDeadlineIsOver() {
		o.Cause = outcome.CallerTimeout
	}
	return o
}

// interruption returns why the try or its call was canceled or has expired, or nil.
func (t *try) interruption() error {
	if err := context.Cause(t.ctx); err != nil {
		return err
	}
	return t.call.ended()
}

func (t *try) causeOfInterruption(err error) outcome.Cause {
	canceled := errors.Is(t.call.ended(), context.Canceled)
	switch {
	case errors.Is(err, errLostRace):
		return outcome.Lost
	case errors.Is(err, retry.ErrTryTimeout):
		return outcome.Timeout
	case canceled && t.hasCallerTimedOut():
		return outcome.CallerTimeout
	case canceled:
		return outcome.Canceled
	case t.body.waitsForCaller():
		return outcome.UploadTimeout
	default:
		return outcome.Deadline
	}
}

// judgeEndOfBody returns the outcome of a response body whose Read has returned an error.
func (t *try) judgeEndOfBody(err error) outcome.Outcome {
	if err == io.EOF { //nolint:errorlint // A wrapped EOF is an error.
		return outcome.OfFields(t.response.Trailer)
	}
	c := t.call
	ended := c.ended()
	switch {
	case t.body.failure() != nil && isGRPC(c.req) && !c.grpcDeadlineIsOver():
		// The caller has canceled its stream. The request body can show that before the context
		// does.
		return outcome.Outcome{Cause: outcome.Success}
	case t.body.failure() != nil:
		return outcome.Outcome{Cause: outcome.InvalidRequest, Err: err}
	case c.grpcDeadlineIsOver():
		return outcome.Outcome{Cause: outcome.CallerTimeout, Err: err}
	case ended == nil:
		return outcome.Outcome{Cause: outcome.BodyBroken, Err: err}
	case errors.Is(ended, context.DeadlineExceeded) && !c.stream:
		return outcome.Outcome{Cause: outcome.BodyTimeout, Err: err}
	default: // The caller has read as much as it wanted.
		return outcome.Outcome{Cause: outcome.Success}
	}
}

// minCallerTimeout is a little less than the shortest common timeout of HTTP clients. A caller that
// leaves earlier has probably lost interest.
const minCallerTimeout = 400 * time.Millisecond

// hasCallerTimedOut reports whether a cancellation before the response counts as a timeout. To a
// proxy, a caller that times out looks like one that cancels. If no cancellation counted, a service
// that hangs would seem to get no calls.
//
// Only gRPC tells a proxy the deadline of its caller. Other callers may just have closed a tab or
// ended a long poll, so their cancellation counts only if the instance has not responded to any
// call in the meantime.
func (t *try) hasCallerTimedOut() bool {
	c := t.call
	switch {
	case isGRPC(c.req):
		return c.grpcDeadlineIsOver()
	case c.proxied == nil, c.stream, t.body.waitsForCaller():
		return false
	default:
		return time.Since(t.start) >= minCallerTimeout && !t.picked.InstanceHasResponded()
	}
}

func isGRPC(r *http.Request) bool {
	return r.Method == http.MethodPost && strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc")
}

var grpcTimeUnits = map[byte]string{'H': "h", 'M': "m", 'S': "s", 'm': "ms", 'u': "us", 'n': "ns"}

// grpcDeadlineIsOver reports whether the timeout in the Grpc-Timeout header has probably expired.
// At the deadline, both sides only reset the stream, so the time is the only evidence. Three
// quarters of the timeout are enough, to allow for the time that the request took to get here.
func (c *call) grpcDeadlineIsOver() bool {
	text := c.req.Header.Get("Grpc-Timeout")
	if text == "" {
		return false
	}
	last := len(text) - 1
	timeout, err := time.ParseDuration(text[:last] + grpcTimeUnits[text[last]])
	return err == nil && time.Since(c.start) >= timeout/4*3
}
