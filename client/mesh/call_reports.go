package mesh

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client/traffic"
	"github.com/musterhq/muster/lb"
)

// This file counts calls and tries for the reports to the registry. The rules differ from those in
// failure_classification.go. A circuit breaker asks whether the instance is at fault, and a report
// whether the caller got what it asked for.

// callReport is what the reports need to know about a call.
type callReport struct {
	start       time.Time
	streamTimer *time.Timer   // can be nil
	grpcTimeout time.Duration // 0 for none
	isGRPC      bool
	recorded    atomic.Bool
}

// tryReport is what the reports need to know about a try.
type tryReport struct {
	latency         time.Duration
	retry           bool
	counted, failed bool // by the response headers

	// waitsForBody means that the response began well, so the try counts at the end of its body.
	// The body can still break off, and gRPC has its status there. A known stream counts when it
	// begins; see also [call.mayBeStream].
	waitsForBody bool
	endsCall     bool // whether the caller gets that response, so that the call counts then too

	decided   atomic.Bool // by the response headers, or by a caller that has stopped waiting for them
	bodyEnded atomic.Bool
}

func (t *try) record(o traffic.Outcome, latency time.Duration) {
	c := t.call
	c.transport.counter.AddTry(c.service.name, traffic.Try{
		Outcome:  o,
		Instance: t.picked.Instance(),
		Latency:  latency,
		Retry:    t.report.retry,
		Policy:   t.picked.Policy(),
		Pinned:   t.picked.Pinned(),
	})
}

// latencySince returns the latency of a call or a try, which ends with the response headers.
func (c *call) latencySince(start time.Time) time.Duration {
	if c.stream {
		return traffic.NotMeasured
	}
	return time.Since(start)
}

// recordHeaders is called when a try has its response headers, or else an error and what
// [try.resultOf] says about it.
func (t *try) recordHeaders(err error, judged lb.Result) {
	c, r := t.call, &t.report
	if c.transport.counter == nil || r.decided.Swap(true) {
		return
	}
	r.latency = c.latencySince(t.start)
	var o traffic.Outcome
	switch canceled := c.isAbandoned() || (err != nil && errors.Is(c.ended(), context.Canceled)); {
	case errors.Is(err, errLost) || errors.Is(err, errStreamRefused): // Another try has taken its place.
	case err != nil && c.grpcDeadlineIsOver():
		o = traffic.OutcomeOfError(context.DeadlineExceeded, t.sending.connected)
	case canceled:
		if err != nil && t.isCallerTimeout() {
			o = callerTimeout
		}
	case err == nil:
		o = withGRPCStatus(traffic.OutcomeOfStatus(t.response.StatusCode), t.response.Header)
		r.waitsForBody = o.Result == api.ResultSuccess &&
			r.latency != traffic.NotMeasured &&
			t.response.Body != http.NoBody
	case judged == lb.Expired: // The error can be a cause that the caller has chosen.
		o = traffic.OutcomeOfError(context.DeadlineExceeded, t.sending.connected)
	case errors.Is(err, errClosedAgain):
		o = traffic.OutcomeOfError(err, true)
	case judged != lb.Neutral:
		o = traffic.OutcomeOfError(err, t.sending.connected)
	}
	if !r.waitsForBody {
		r.counted = o.Result != ""
		r.failed = o.Result.Failed()
		t.record(o, r.latency)
	}
}

// minCallerTimeout is a little less than the shortest common timeout of HTTP clients. A caller that
// leaves earlier has probably canceled its call, or closed only its sending side.
const minCallerTimeout = 400 * time.Millisecond

var callerTimeout = traffic.Outcome{Result: api.ResultTimeout, Cause: "the caller stopped waiting"}

// isCallerTimeout reports whether a caller that leaves now counts as a timeout. Only gRPC tells a
// proxy the deadline of its caller. Without this rule, a service that hangs would seem to get no
// calls.
func (t *try) isCallerTimeout() bool {
	c := t.call
	return c.options.abandoned != nil && !c.isGRPC && c.latencySince(t.start) >= minCallerTimeout && !t.body.blocked()
}

var grpcTimeUnits = map[byte]string{'H': "h", 'M': "m", 'S': "s", 'm': "ms", 'u': "us", 'n': "ns"}

// grpcTimeoutOf reports whether a request is one of gRPC, and returns its timeout or 0.
func grpcTimeoutOf(r *http.Request) (timeout time.Duration, isGRPC bool) {
	if r.Method != http.MethodPost || !strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc") {
		return 0, false
	}
	if text := r.Header.Get("Grpc-Timeout"); text != "" {
		last := len(text) - 1
		timeout, _ = time.ParseDuration(text[:last] + grpcTimeUnits[text[last]])
	}
	return timeout, true
}

// grpcDeadlineIsOver allows for the time that the request took to get here.
// At the deadline, both sides only reset the stream.
func (c *call) grpcDeadlineIsOver() bool {
	return c.grpcTimeout > 0 && time.Since(c.start) >= c.grpcTimeout/4*3
}

// mayBeStream reports whether nothing limits a response. It then counts as a success after
// [lb.FairTime]. Otherwise an open stream would be missing from the reports, and each restart of
// its server would be a failure.
func (c *call) mayBeStream(r *http.Response) bool {
	if r.ContentLength >= 0 || c.grpcTimeout > 0 {
		return false
	}
	_, hasDeadline := c.ctx.Deadline()
	return !hasDeadline
}

// recordAbandoned counts a timeout as soon as the caller leaves, because the try can wait much
// longer. Any goroutine may call it.
func (t *try) recordAbandoned() {
	c, counter := t.call, t.call.transport.counter
	if counter == nil || t.report.decided.Load() || !t.isCallerTimeout() || t.report.decided.Swap(true) {
		return
	}
	t.record(callerTimeout, time.Since(t.start))
	if !c.recorded.Swap(true) {
		counter.AddCall(c.service.name, time.Since(c.start), true)
	}
}

// withGRPCStatus replaces a success by the status of gRPC in the headers or trailers, if they have
// one.
func withGRPCStatus(o traffic.Outcome, h http.Header) traffic.Outcome {
	if code := h[grpcStatusHeader]; len(code) > 0 && o.Result == api.ResultSuccess {
		return traffic.OutcomeOfGRPC(code[0])
	}
	return o
}

// recordBody is called with the error that has ended the response body: io.EOF if it is complete,
// and nil if it was closed. Only the first call has an effect.
func (t *try) recordBody(err error) {
	c, r := t.call, &t.report
	if !r.waitsForBody || r.bodyEnded.Swap(true) {
		return
	}
	o := traffic.Outcome{Result: api.ResultSuccess}
	switch {
	case err == nil:
	case errors.Is(err, io.EOF):
		o = withGRPCStatus(o, t.response.Trailer)
	case errors.Is(c.ended(), context.DeadlineExceeded) || c.grpcDeadlineIsOver():
		o = traffic.Outcome{Result: api.ResultTimeout, Cause: "timeout during the response"}
	case c.ended() == nil:
		o = traffic.Outcome{Result: api.ResultBroken, Cause: "incomplete response"}
	case c.isAbandoned() && t.response.ContentLength > 0 && t.isCallerTimeout():
		o = callerTimeout
	}
	t.record(o, r.latency)
	if r.endsCall {
		c.transport.counter.AddCall(c.service.name, t.start.Sub(c.start)+r.latency, o.Result.Failed())
	}
}

// record counts a call with the result that its caller gets.
func (c *call) record(r result) {
	counter := c.transport.counter
	switch {
	case counter == nil || c.recorded.Swap(true):
	case r.try != nil && r.try.report.waitsForBody:
		t := r.try
		t.report.endsCall = true
		if c.mayBeStream(r.response) {
			c.streamTimer = time.AfterFunc(lb.FairTime, func() { t.recordBody(nil) })
		}
	case r.try != nil && r.try.report.counted:
		counter.AddCall(c.service.name, c.latencySince(c.start), r.try.report.failed)
	case r.invalid || errors.Is(c.ended(), context.Canceled):
	default:
		if r.try == nil && !isIdentityError(r.err) {
			counter.AddTry(c.service.name, traffic.NoInstance())
		}
		counter.AddCall(c.service.name, c.latencySince(c.start), true)
	}
}
