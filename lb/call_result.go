package lb

import (
	"errors"
	"net"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/registry"
)

// Result is the outcome of a call. The balancer uses it to judge the health of the instance.
type Result int8

// These are the possible results of a call.
//
// A timeout ([TimedOut] or [Expired]) normally counts as a [Failure]. However, if the instance
// responded to other calls while this call was waiting, the timeout counts as a [ServerError]
// instead. In that case the instance is still up, and the request may simply have needed more time.
const (
	// ByError, the zero value, means that the result is derived from [Outcome.Err]. The balancer
	// uses the same function as its circuit breakers, which is [breaker.Classify] by default.
	ByError Result = iota
	// Success means that the instance handled the call successfully.
	Success
	// Failure means that the instance failed.
	Failure
	// Rejected means that the instance is up but overloaded. It receives less traffic, but is not
	// ejected.
	Rejected
	// Neutral means that the call gives no indication of the instance's health, for example because
	// it was canceled.
	Neutral
	// ServerError means that the instance responded with an error, such as HTTP status 500. An
	// instance with a higher error rate than its peers receives less traffic.
	ServerError
	// TimedOut means that the instance did not respond within the timeout configured for the
	// service.
	TimedOut
	// Expired means that the caller's deadline was exceeded. It is treated as [Neutral] if the
	// instance had less than [MinResponseWait] to respond.
	Expired
)

// isResponse reports whether only an instance that responds can cause the result.
func (r Result) isResponse() bool { return r == Success || r == ServerError || r == Rejected }

// MinResponseWait is the minimum time that the balancer expects callers to wait for a response. If
// a caller's deadline expires sooner, the timeout does not count against the instance.
//
// Circuit breakers apply the same threshold to streams: a stream that stays open for
// MinResponseWait counts as a success, even if it fails later.
const MinResponseWait = time.Second

// minConnectTime is how long a caller must have waited for a connection, so that giving up counts
// as a failed connection.
const minConnectTime = 250 * time.Millisecond

// Outcome describes the result of a call.
type Outcome struct {
	Err    error // the call's error; reported as the cause if it opens the circuit breaker
	Result Result

	// NoConnection indicates that the caller could not connect to the instance. The balancer
	// detects this automatically if Err comes from a [net.Dialer]. If the instance's lease has
	// also expired, a single connection failure takes the instance out of rotation.
	NoConnection bool
}

func (o *Outcome) result(classify func(error) breaker.Outcome) Result {
	if o.Result != ByError {
		return o.Result
	}
	if o.Err == nil {
		return Success
	}
	switch classify(o.Err) {
	case breaker.Success:
		return Success
	case breaker.Neutral:
		return Neutral
	default:
		return Failure
	}
}

// Call tracks one call to a selected instance. It is not safe for concurrent use and must not be
// copied after first use.
type Call struct {
	endpoint      *endpoint
	permit        breaker.Permit // zero without a circuit breaker, or if it was bypassed
	policy        *registry.Policy
	start         time.Duration
	connecting    time.Duration // how long the call has waited for its connection
	stream        bool
	pinned        bool
	onCanary      bool
	lastResort    bool
	holdsDialSlot bool // see [reachability.acquireDialSlot]

	running   bool // until Done
	responded bool // the outcome was counted
}

// newCall counts a call to an endpoint.
func (e *endpoint) newCall(q *Query, now time.Duration, permit breaker.Permit) Call {
	e.inFlight.calls.Add(1)
	e.session.inFlight.calls.Add(1)
	if !q.Stream {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.recent.begin(now)
		e.pending.add(now)
		e.inFlight.waiting.Add(1)
		e.session.inFlight.waiting.Add(1)
	}
	return Call{endpoint: e, permit: permit, start: now, stream: q.Stream, running: true}
}

// Instance returns the selected instance. The result is shared and must not be modified.
func (c *Call) Instance() *registry.Instance { return c.endpoint.instance.Load() }

// Policy returns the policy that was used to select the instance, or nil if there was none. The
// result is shared and must not be modified.
func (c *Call) Policy() *registry.Policy { return c.policy }

// Pinned reports whether the request chose a specific version of the service by setting a header.
// The name of that header is configured in [registry.Policy.PinHeader].
func (c *Call) Pinned() bool { return c.pinned }

// OnCanary reports whether the call was routed to a canary, the new version in a rollout. It
// returns false if the baseline had no healthy instance, or if the call was pinned to a version.
func (c *Call) OnCanary() bool { return c.onCanary }

// Connected records that the connection for the call has been established. Response latency is
// measured from this point, so that handshakes do not make a rarely used instance look slow. If
// Connected is not called, latency is measured from the time the instance was selected.
func (c *Call) Connected() {
	c.connecting = c.endpoint.session.balancer.now() - c.start
	c.endpoint.reachability.markReachable()
}

// InstanceHasResponded reports whether the instance has responded to any call since c started. Use
// it to distinguish one slow call from an instance that has stopped responding altogether.
func (c *Call) InstanceHasResponded() bool {
	c.endpoint.mu.Lock()
	defer c.endpoint.mu.Unlock()
	return c.endpoint.respondedAt > c.start
}

// ResponseStarted records that the instance has begun to respond, for example by sending headers.
// The balancer records the outcome o without waiting for the rest of the response, and stops
// counting the call toward the instance's load. The caller must still call [Call.Done].
//
// If the caller skips ResponseStarted and passes [Failure] to Done, the balancer assumes that the
// instance never responded.
func (c *Call) ResponseStarted(o Outcome) {
	if c.running && !c.responded {
		c.responded = true
		c.count(&o)
	}
}

// Done finishes the call and records its outcome. Only the first call to Done has an effect.
//
// If [Call.ResponseStarted] was called, the outcome describes only the remainder of the response,
// such as the body. A failure at that stage counts as [ServerError].
//
// The balancer penalizes an instance that starts responses but does not finish them. A response is
// unfinished if it stalls, or if it is cut off within [MinResponseWait] of the start of the call.
// After two unfinished responses, a [Success] passed to ResponseStarted counts as a ServerError.
// The penalty ends as soon as the instance finishes a response successfully.
func (c *Call) Done(o Outcome) {
	if !c.running {
		return
	}
	c.running = false
	e := c.endpoint
	e.inFlight.calls.Add(-1)
	e.session.inFlight.calls.Add(-1)
	if c.responded {
		e.countEndOfResponse(o.result(e.session.options.classify), c.start)
	} else {
		c.count(&o)
	}
}

// count passes the outcome of a call to the measurements and to the circuit breaker.
func (c *Call) count(o *Outcome) {
	e, s := c.endpoint, c.endpoint.session
	if !c.stream {
		e.inFlight.waiting.Add(-1)
		s.inFlight.waiting.Add(-1)
	}
	r := c.measure(o, o.result(s.options.classify))
	op, isNetwork := errors.AsType[*net.OpError](o.Err)
	dialFailed := isNetwork && op.Op == "dial"
	if o.NoConnection || dialFailed {
		hadEnoughTime := s.balancer.now()-c.start >= minConnectTime
		if (r == Failure || hadEnoughTime) && !c.InstanceHasResponded() {
			s.connectionFailed(e, hadEnoughTime)
		}
	}
	if c.holdsDialSlot {
		e.reachability.releaseDialSlot(c.start)
	}
	switch r {
	case Failure:
		c.permit.Fail(o.Err)
	case Success, ServerError:
		c.permit.Report(breaker.Success)
	default:
		c.permit.Report(breaker.Neutral)
	}
}

// measure updates the measurements of the endpoint.
// It returns the result as it has counted, which is never a timeout.
func (c *Call) measure(o *Outcome, r Result) Result {
	e, s := c.endpoint, c.endpoint.session
	e.mu.Lock()
	defer e.mu.Unlock()
	now, latency := s.balancer.now(), unmeasured
	if !c.stream {
		latency = now - c.start
		e.pending.remove(c.start)
	} else if r != Neutral {
		e.recent.begin(now) // A stream that hangs looks like an idle one, so only its result counts.
	}
	isLongRunning := c.start < e.pending.longRunningCutoff(now)
	if c.responded || r.isResponse() {
		e.reachability.markReachable()
		e.respondedAt = now
		e.pending.responded(c.start, now)
	} else if r == Failure { // The instance does not hang. Its success rate now keeps calls away.
		e.pending.unanswered = 0
	}
	switch r {
	case Success:
		if likelyToBreakOff := c.responded && e.brokenResponses > 1; likelyToBreakOff {
			r = ServerError
		}
	case TimedOut, Expired:
		r = c.classifyTimeout(r, latency)
	}
	if isLongRunning {
		latency = unmeasured
	} else if c.responded && !c.stream {
		latency -= c.connecting
	}
	e.measure(now, latency, r)
	switch r {
	case Success:
		if e.consecutiveFailures >= downCalls {
			s.recoveredAt.Store(int64(now))
		}
		e.calls.Add(now, 1)
		e.consecutiveFailures = 0
	case ServerError, Failure:
		e.countFailure(now, o.Err)
	}
	return r
}

// classifyTimeout decides what a call that got no response in time says about the endpoint.
// The caller must hold the endpoint's lock.
func (c *Call) classifyTimeout(r Result, latency time.Duration) Result {
	switch {
	case r == Expired && latency < MinResponseWait: // This includes streams, which last as long as the caller wants.
		return Neutral
	case !c.stream && c.endpoint.respondedAt > c.start:
		return ServerError
	default:
		return Failure
	}
}

// countFailure counts a failed call. The caller must hold e.mu.
func (e *endpoint) countFailure(now time.Duration, err error) {
	e.calls.Add(now, 1)
	e.failures.Add(now, 1)
	e.consecutiveFailures++
	if err != nil {
		e.lastFailure = err
	}
	if limit := e.session.options.ejection.ConsecutiveFailures; limit > 0 && e.consecutiveFailures%limit == 0 {
		e.session.wakeMaintenance()
	}
}

// countEndOfResponse counts the end of a response whose beginning was counted.
func (e *endpoint) countEndOfResponse(r Result, start time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch r {
	case Success:
		e.brokenResponses = 0
	case Neutral, Rejected:
	default:
		now := e.session.balancer.now()
		e.measure(now, unmeasured, ServerError)
		e.failures.Add(now, 1)
		// All streams of a server break when it restarts. That says nothing about new ones.
		if r == TimedOut || now-start < MinResponseWait {
			e.brokenResponses++
		}
	}
}
