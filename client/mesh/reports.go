package mesh

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/traffic"
	"github.com/musterhq/muster/lb"
)

// This file counts calls and tries for the reports to the registry. The rules differ from those in outcome.go. A circuit breaker asks
// whether the instance is at fault, and a report whether the caller got what it asked for.

// tryReport is what the reports need to know about a try.
type tryReport struct {
	traffic.Try
	decided atomic.Bool // by the response headers, or by a caller that has stopped waiting for them

	// waitsForBody means that the response began well, so the try counts at the end of its body. The body can still break off, and gRPC
	// has its status there. A stream counts when it begins.
	waitsForBody bool

	// These are set if the response of such a try is that of the call, before the caller gets it.
	endsCall    bool
	callLatency time.Duration
}

// latencySince returns the latency of a call or a try, which ends with the response headers.
func (c *call) latencySince(start time.Time) time.Duration {
	if c.isStream() {
		return traffic.NotMeasured
	}
	return time.Since(start)
}

// recordHeaders is called when a try has its response headers, or else an error and what [try.resultOf] says about it.
func (t *try) recordHeaders(err error, judged lb.Result) {
	c, r := t.call, &t.report
	if c.transport.counter == nil || r.decided.Swap(true) {
		return
	}
	r.Instance, r.Latency = t.picked.Instance(), c.latencySince(t.start)
	switch canceled := c.isAbandoned() || err != nil && errors.Is(c.ended(), context.Canceled); {
	case errors.Is(err, errLost) || errors.Is(err, errStreamRefused): // Another try has taken its place.
	case canceled:
		if err != nil && t.isCallerTimeout() {
			r.Outcome = callerTimeout
		}
	case err == nil:
		r.Outcome = withGRPCStatus(traffic.OutcomeOfStatus(t.response.StatusCode), t.response.Header)
		r.waitsForBody = r.Result == api.ResultSuccess && r.Latency != traffic.NotMeasured && t.response.Body != http.NoBody
	case judged == lb.Expired: // The error can be a cause that the caller has chosen.
		r.Outcome = traffic.OutcomeOfError(context.DeadlineExceeded, t.sending.connected)
	case errors.Is(err, errClosedAgain):
		r.Outcome = traffic.OutcomeOfError(err, true)
	case judged != lb.Neutral:
		r.Outcome = traffic.OutcomeOfError(err, t.sending.connected)
	}
	if !r.waitsForBody {
		c.transport.counter.AddTry(c.service.name, r.Try)
	}
}

// minCallerTimeout is a little less than the shortest common timeout of HTTP clients. A caller that leaves earlier has probably canceled
// its call, or closed only its sending side.
const minCallerTimeout = 400 * time.Millisecond

var callerTimeout = traffic.Outcome{Result: api.ResultTimeout, Cause: "the caller stopped waiting"}

// isCallerTimeout reports whether a caller that leaves now counts as a timeout. A proxy does not know the deadline of its caller.
// Without this rule, a service that hangs would seem to get no calls.
func (t *try) isCallerTimeout() bool {
	return t.call.options.abandoned != nil && t.call.latencySince(t.start) >= minCallerTimeout && !t.body.blocked()
}

// recordAbandoned counts a timeout as soon as the caller leaves, because the try can wait much longer. Any goroutine may call it.
func (t *try) recordAbandoned() {
	c, counter := t.call, t.call.transport.counter
	if counter == nil || t.report.decided.Load() || !t.isCallerTimeout() || t.report.decided.Swap(true) {
		return
	}
	try := traffic.Try{Outcome: callerTimeout, Instance: t.picked.Instance(), Latency: time.Since(t.start), Retry: t.report.Retry}
	counter.AddTry(c.service.name, try)
	if !c.recorded.Swap(true) {
		counter.AddCall(c.service.name, time.Since(c.start), true)
	}
}

// withGRPCStatus replaces a success by the status of gRPC in the headers or trailers, if they have one.
func withGRPCStatus(o traffic.Outcome, h http.Header) traffic.Outcome {
	if code := h[grpcStatusHeader]; len(code) > 0 && o.Result == api.ResultSuccess {
		return traffic.OutcomeOfGRPC(code[0])
	}
	return o
}

// recordBody is called once, with the error that has ended the response body: io.EOF if it is complete, and nil if it was closed.
func (t *try) recordBody(err error) {
	c, r := t.call, &t.report
	if !r.waitsForBody {
		return
	}
	switch {
	case err == nil:
	case errors.Is(err, io.EOF):
		r.Outcome = withGRPCStatus(r.Outcome, t.response.Trailer)
	case c.ended() == nil:
		r.Outcome = traffic.Outcome{Result: api.ResultBroken, Cause: "incomplete response"}
	case t.isStalled():
		r.Outcome = traffic.Outcome{Result: api.ResultTimeout, Cause: "timeout during the response"}
	}
	c.transport.counter.AddTry(c.service.name, r.Try)
	if r.endsCall {
		c.transport.counter.AddCall(c.service.name, r.callLatency, r.Result.Failed())
	}
}

// record counts a call with the result that its caller gets.
func (c *call) record(r result) {
	counter, latency := c.transport.counter, c.latencySince(c.start)
	switch {
	case counter == nil || c.recorded.Swap(true):
	case r.try != nil && r.try.report.waitsForBody:
		r.try.report.endsCall, r.try.report.callLatency = true, latency
	case r.try != nil && r.try.report.Result != "":
		counter.AddCall(c.service.name, latency, r.try.report.Result.Failed())
	case r.invalid || errors.Is(c.ended(), context.Canceled):
	default:
		if r.try == nil {
			counter.AddTry(c.service.name, traffic.NoInstance())
		}
		counter.AddCall(c.service.name, latency, true)
	}
}
