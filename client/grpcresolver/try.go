package grpcresolver

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/client/outcome"
	"github.com/musterhq/muster/internal/client/retry"
	"github.com/musterhq/muster/internal/lb/traffic"
	"github.com/musterhq/muster/lb"
)

// errNotSent ends a try for which gRPC has no error, because it picks again.
var errNotSent = status.Error(codes.Unavailable, "the connection closed before the call was sent")

// try is one attempt to send a call to an instance, from the pick to the end of the response.
type try struct {
	ctx      context.Context
	call     callState
	resolver *serviceResolver
	picked   lb.Call
	stream   bool
	start    time.Time
	reported traffic.Try             // what is known at the start
	stall    *traffic.StallTimer     // can be nil
	endSpan  func(error)             // never nil
	connDone func(balancer.DoneInfo) // of the connection's picker; can be nil
}

// startTry begins a try on the connection in result, and returns the result for gRPC.
func (r *serviceResolver) startTry(
	info balancer.PickInfo, o *callState, picked lb.Call, stream bool, result balancer.PickResult,
) balancer.PickResult {
	instance := picked.Instance()
	if o.tried != nil {
		o.tried.Add(instance.ID)
	}
	if o.instance != nil {
		*o.instance = *instance
	}
	t := &try{
		ctx: info.Ctx, call: *o, resolver: r, picked: picked, stream: stream, start: time.Now(), connDone: result.Done,
	}
	t.reported = traffic.Try{
		Instance: instance,
		Retry:    o.report.hasSent(),
		Policy:   picked.Policy(),
		Pinned:   picked.Pinned(),
		Keyed:    picked.Keyed(),
	}
	if !stream { // gRPC does not tell a balancer when the headers arrive, so the timer runs until the end.
		t.stall = r.options.counter.StartStallTimer(r.service, t.reported)
	}
	o.timer.startTry()
	headers, endSpan := o.trace.startTry(info, instance)
	t.endSpan = endSpan
	result.Metadata = headers
	result.Done = t.end
	return result
}

// end is called by gRPC.
func (t *try) end(info balancer.DoneInfo) {
	t.stall.Stop()
	if t.connDone != nil {
		t.connDone(info)
	}
	call := &t.call
	o := t.judge(&info, call.timer)
	timedOut := o.Cause == outcome.Timeout
	if !timedOut {
		call.timer.endTry()
	}
	if info.BytesSent {
		call.limited.recordTry(sentTry{
			outcome:    o,
			responded:  info.BytesReceived && !timedOut,
			lastResort: t.picked.LastResort(),
			hasKey:     info.Err != nil && hasIdempotencyKey(t.ctx),
		})
	}
	t.endSpan(info.Err)
	t.informBalancer(o, &info)
	t.report(o, call.report)
}

// judge returns the outcome of the try. It corrects info.Err where gRPC does not know the cause.
func (t *try) judge(info *balancer.DoneInfo, timer *callTimer) outcome.Outcome {
	if info.Err == nil && !info.BytesSent {
		info.Err = errNotSent
	}
	timeout := timer.timeoutBehind(info.Err)
	if timeout == nil || !info.BytesSent {
		deadline, _ := t.ctx.Deadline()
		return judge(info, t.start, deadline, t.stream)
	}
	info.Err = status.FromContextError(timeout).Err()
	if errors.Is(timeout, retry.ErrTryTimeout) {
		return outcome.Outcome{Cause: outcome.Timeout, Err: timeout}
	}
	return outcome.Outcome{Cause: outcome.Deadline, Err: timeout}
}

func (t *try) informBalancer(o outcome.Outcome, info *balancer.DoneInfo) {
	serverSaysUnavailable := o.Cause == outcome.Unavailable && info.BytesReceived
	if !serverSaysUnavailable {
		t.picked.Done(o.ForBalancer())
		return
	}
	t.picked.ResponseStarted(o.ForBalancer())
	t.picked.Done(lb.Outcome{Result: lb.Neutral})
	if t.picked.LastResort() {
		t.call.forbidRetry(info.Err)
	}
}

// report counts the try for the reports to the registry. call can be nil.
func (t *try) report(o outcome.Outcome, call *callReport) {
	reported := t.reported
	reported.Outcome = o.ForReport()
	if reported.Result == "" {
		return
	}
	reported.Latency = time.Since(t.start)
	if t.stream {
		reported.Latency = traffic.NotMeasured
	}
	t.stall.Adjust(&reported)
	t.resolver.record(call, reported)
}
