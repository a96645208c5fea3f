package lb

import (
	"errors"
	"net"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/registry"
)

// Result is what a call says about its instance.
type Result int8

// The results. A call without a response is not always the fault of the instance: its caller may
// have had no time, or the request may be one that takes long everywhere. So [TimedOut] and
// [Expired] count as [ServerError] if the instance has responded to another call in the meantime,
// and otherwise as [Failure].
const (
	// ByError lets the classifier of the circuit breaker decide by the error.
	// The default is [breaker.Classify].
	ByError Result = iota
	// Success means that the instance works.
	Success
	// Failure means that the instance failed.
	Failure
	// Rejected means that the instance works but is overloaded.
	// It gets fewer calls, but is not ejected.
	Rejected
	// Neutral means that the call says nothing about the instance, for example because it was
	// canceled.
	Neutral
	// ServerError means that the instance works but had an error, such as status 500. With more
	// errors than other instances, it gets fewer calls.
	ServerError
	// TimedOut means that the instance did not respond within the timeout for calls to this
	// service.
	TimedOut
	// Expired means that the deadline of the caller passed.
	// It is neutral if the instance had less than [FairTime].
	Expired
)

// isResponse reports whether only an instance that responds can cause the result.
func (r Result) isResponse() bool { return r == Success || r == ServerError || r == Rejected }

// FairTime is how long an instance must have had for a call until the lack of a response says
// something about it. A call whose deadline was shorter does not count. A stream that has run for
// this time opens no circuit breaker, whatever comes later. A call is load for at least this time.
const FairTime = time.Second

// minConnectTime is how long a caller must have waited for a connection, so that giving up counts
// as a failed connection.
const minConnectTime = 250 * time.Millisecond

// Outcome describes the result of a call.
type Outcome struct {
	Err    error // also the reason that later errors name if the circuit breaker opens
	Result Result

	// NoConnection says that the call got no connection. It need not be set if Err is the error of
	// a [net.Dialer]. An instance that is kept despite its expired lease gets no more calls after
	// that.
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

// Call is a call to a chosen instance. It is not safe for concurrent use.
// Do not copy it after its first use.
type Call struct {
	endpoint   *endpoint
	permit     breaker.Permit // zero without a circuit breaker, or if it was bypassed
	policy     *registry.Policy
	start      time.Duration
	connecting time.Duration // how long the call has waited for its connection
	stream     bool
	pinned     bool
	onCanary   bool
	lastResort bool
	holdsTurn  bool // see [reachability.takeTurn]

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

// Instance returns the chosen instance. It is shared, so do not change it.
func (c *Call) Instance() *registry.Instance { return c.endpoint.instance.Load() }

// Policy returns the policy by which the instance was chosen, or nil.
// It is shared, so do not change it.
func (c *Call) Policy() *registry.Policy { return c.policy }

// Pinned reports whether the pin header of the policy has chosen the version.
func (c *Call) Pinned() bool { return c.pinned }

// OnCanary reports whether the call went to the canary of a rollout, although the baseline has a
// healthy instance. It is false for a pinned call.
func (c *Call) OnCanary() bool { return c.onCanary }

// Connected reports that the call has its connection. The latency of a response counts from here,
// so that an instance with few calls does not seem slow because of its handshakes. Without
// Connected, it counts from the choice of the instance.
func (c *Call) Connected() {
	c.connecting = c.endpoint.session.balancer.now() - c.start
	c.endpoint.reachability.markReachable()
}

// InstanceHasResponded reports whether the instance has responded to any call since this one began.
// If so, a lack of a response to this call does not mean that the instance hangs.
func (c *Call) InstanceHasResponded() bool {
	c.endpoint.mu.Lock()
	defer c.endpoint.mu.Unlock()
	return c.endpoint.respondedAt > c.start
}

// ResponseStarted reports that the response has begun, for example that its headers have arrived.
// The outcome counts now, however long the response is, and the call is no longer a load for its
// instance. The caller still has to call [Call.Done]. A [Failure] that is reported only with Done
// means that the instance did not respond.
func (c *Call) ResponseStarted(o Outcome) {
	if c.running && !c.responded {
		c.responded = true
		c.count(&o)
	}
}

// Done ends the call. Only the first Done has an effect. After [Call.ResponseStarted], the outcome
// is that of the rest of the response: failures count as [ServerError]. After two that have stalled
// or have broken off within [FairTime], so does each response, until one ends with [Success].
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
	if c.holdsTurn {
		e.reachability.endTurn(c.start)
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
	case r == Expired && latency < FairTime: // This includes streams, which last as long as the caller wants.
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
		if r == TimedOut || now-start < FairTime {
			e.brokenResponses++
		}
	}
}
