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
// A timeout ([TimedOut] or [DeadlineExceeded]) normally counts as a [Failure], which can open the
// instance's circuit breaker. If a non-streaming call times out while the instance is still
// responding to other calls, the timeout counts as a [ServerError] instead. That reduces the
// instance's traffic, but does not open its breaker.
const (
	// ByError, the zero value, tells the balancer to derive the result from [Outcome.Err]. A nil
	// error is a success. Other errors are classified by [breaker.Classify], unless the
	// configuration passed to [WithBreaker] sets its own Classify function.
	ByError Result = iota
	// Success means that the instance handled the call successfully.
	Success
	// Failure means that the instance failed to handle the call.
	Failure
	// Rejected means that the instance is up but overloaded. It receives less traffic, but is not
	// ejected.
	Rejected
	// Neutral means that the call gives no indication of the instance's health, for example because
	// it was never sent.
	Neutral
	// ServerError means that the instance responded with an error, such as HTTP status 500. An
	// instance with a higher error rate than its peers receives less traffic.
	ServerError
	// TimedOut means that the instance did not respond within the timeout configured for the
	// service.
	TimedOut
	// DeadlineExceeded means that the caller's own deadline passed. The balancer treats this result
	// as [Abandoned] if the call was a stream or lasted less than [MinResponseWait].
	DeadlineExceeded
	// ClientError means that the instance responded that the request is wrong, such as with HTTP
	// status 404. It counts as a [Success], but never earns the instance more calls than round robin
	// would send to it.
	ClientError
	// Abandoned means that the caller stopped waiting for a response. It counts as [Neutral], unless
	// the instance has stopped responding altogether while its peers respond to such calls in time.
	// Then it counts as a [Failure].
	Abandoned
)

// isResponse reports whether only an instance that responds can cause the result.
func (r Result) isResponse() bool {
	switch r {
	case Success, ClientError, ServerError, Rejected:
		return true
	default:
		return false
	}
}

// MinResponseWait is how long a call must have waited before an expired deadline counts against the
// instance. If the caller's deadline expires sooner, the result is [Abandoned].
//
// MinResponseWait is also how long a stream must stay open for a half-open circuit breaker to count
// it as a success.
const MinResponseWait = time.Second

// minConnectTime is how long a caller must have waited for a connection, so that giving up counts
// as a failed connection.
const minConnectTime = 250 * time.Millisecond

// brokenResponseLimit is the number of consecutive broken response bodies after which good headers
// no longer count as a success; see [Call.Done].
const brokenResponseLimit = 2

// Outcome describes the result of a call.
type Outcome struct {
	Err    error // the call's error; becomes Event.Cause if this call opens the circuit breaker
	Result Result

	// NoConnection indicates that the caller could not connect to the instance. There is no need to
	// set it if Err comes from a [net.Dialer].
	//
	// The balancer uses it to detect instances that are down. In particular, an instance that was
	// kept in rotation after its lease expired is removed the first time a connection to it fails.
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
	peers         *view          // from which the endpoint was chosen; nil for a stream
	affinityKey   string         // empty unless the key of the call has chosen the endpoint
	permit        breaker.Permit // zero without a circuit breaker, or if it was bypassed
	policy        *registry.Policy
	start         time.Duration
	connecting    time.Duration // how long the call has waited for its connection
	stream        bool
	pinned        bool
	keyed         bool
	onCanary      bool
	lastResort    bool
	holdsDialSlot bool // see [reachability.acquireDialSlot]

	running   bool // until Done
	responded bool // the outcome was counted
}

// begin counts a call to an endpoint of the view.
func (v *view) begin(call *Call, e *endpoint, q *Query, now time.Duration) {
	call.endpoint = e
	call.affinityKey = e.service.affinityKey(q)
	call.start = now
	call.stream = q.Stream
	call.running = true
	e.inFlight.calls.Add(1)
	e.service.inFlight.calls.Add(1)
	if q.Stream {
		return
	}
	call.peers = v // A stream would keep an outdated view in memory for as long as it lasts.
	e.mu.Lock()
	defer e.mu.Unlock()
	e.recent.begin(now)
	e.pending.add(now)
	e.inFlight.waiting.Add(1)
	e.service.inFlight.waiting.Add(1)
}

// Instance returns the selected instance. The result is shared and must not be modified.
func (c *Call) Instance() *registry.Instance { return c.endpoint.instance.Load() }

// Policy returns the policy that was used to select the instance, or nil if there was none. The
// result is shared and must not be modified.
func (c *Call) Policy() *registry.Policy { return c.policy }

// Pinned reports whether the call was routed to the version specified in a request header. The
// header's name is configured in [registry.Policy.PinHeader].
//
// It is for Muster's own use and may change in any release.
func (c *Call) Pinned() bool { return c.pinned }

// Keyed reports whether the call has a key that decides its version; see [Query.Key].
//
// It is for Muster's own use and may change in any release.
func (c *Call) Keyed() bool { return c.keyed }

// OnCanary reports whether the traffic split sent the call to the canary version of a rollout. It
// returns false if the call reached the canary for another reason: no other version was available,
// or the request asked for that version (see [Call.Pinned]).
//
// It is for Muster's own use and may change in any release.
func (c *Call) OnCanary() bool { return c.onCanary }

// Connected records that the connection for the call has been established. Response latency is
// measured from this point, so that handshakes do not make a rarely used instance look slow. If
// Connected is not called, latency is measured from the time the instance was selected.
func (c *Call) Connected() {
	c.connecting = c.endpoint.service.balancer.now() - c.start
	c.endpoint.reachability.markReachable()
}

// InstanceHasResponded reports whether the selected instance has responded to any call since this
// call started. Use it to distinguish one slow call from an instance that has stopped responding
// altogether.
//
// It is for Muster's own use and may change in any release.
func (c *Call) InstanceHasResponded() bool {
	c.endpoint.mu.Lock()
	defer c.endpoint.mu.Unlock()
	return c.endpoint.respondedAt > c.start
}

// ResponseStarted tells the balancer that the instance has begun to respond, for example by sending
// headers. The balancer immediately records o as the outcome and stops counting the call toward the
// instance's load. The caller must still call [Call.Done].
//
// If Done is called with [Failure] and ResponseStarted was never called, the balancer assumes that
// the instance did not respond at all.
func (c *Call) ResponseStarted(o Outcome) {
	if c.running && !c.responded {
		c.responded = true
		c.count(&o)
	}
}

// Done finishes the call and records its outcome. Only the first call to Done has an effect.
//
// If you have already called [Call.ResponseStarted], pass the outcome of reading the rest of the
// response, such as the body. A failure at that stage counts as a [ServerError].
//
// An instance may keep sending good headers and then fail to deliver the body. The balancer detects
// this by counting the bodies that end with [TimedOut], or that fail less than [MinResponseWait]
// after the call began. After two such failures, it records every response from that instance as a
// server error, regardless of its headers, until one completes successfully.
func (c *Call) Done(o Outcome) {
	if !c.running {
		return
	}
	c.running = false
	e := c.endpoint
	e.inFlight.calls.Add(-1)
	e.service.inFlight.calls.Add(-1)
	if c.responded {
		e.countEndOfResponse(o.result(e.service.options.classify), c.start)
	} else {
		c.count(&o)
	}
}

// count passes the outcome of a call to the measurements and to the circuit breaker.
func (c *Call) count(o *Outcome) {
	e, s := c.endpoint, c.endpoint.service
	if !c.stream {
		e.inFlight.waiting.Add(-1)
		s.inFlight.waiting.Add(-1)
	}
	r := c.measure(o, c.classifyUnanswered(o.result(s.options.classify)))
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

// classifyUnanswered decides whether a call whose caller has given up counts as a timeout. It does
// not change other results.
func (c *Call) classifyUnanswered(r Result) Result {
	if r != Abandoned && r != DeadlineExceeded {
		return r
	}
	if c.stream { // A stream lasts as long as the caller wants.
		return Neutral
	}
	hadEnoughTime := r == DeadlineExceeded && c.endpoint.service.balancer.now()-c.start >= MinResponseWait
	if hangs := c.countAbandoned(); hangs || hadEnoughTime {
		return TimedOut
	}
	c.endpoint.rateAbandonedCall(c.start)
	return Neutral
}

// measure updates the measurements of the endpoint. It returns the result that it has recorded,
// which can differ from r and is never a timeout or a [ClientError].
func (c *Call) measure(o *Outcome, r Result) Result {
	e, s := c.endpoint, c.endpoint.service
	e.mu.Lock()
	defer e.mu.Unlock()
	now := s.balancer.now()
	latency := unmeasured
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
		e.abandoned.responded()
		e.clientErrors.add(r)
	} else if r == Failure { // The instance does not hang. Its success rate now keeps calls away.
		e.pending.unanswered = 0
	}
	// Such a response tells the latency only if there are hardly any others.
	isUnusual := r == ClientError && e.latency > 0 && e.clientErrors.load() < 0.5
	switch r {
	case Success, ClientError:
		r = Success
		if likelyToBreakOff := c.responded && e.brokenResponses >= brokenResponseLimit; likelyToBreakOff {
			r = ServerError
		}
	case TimedOut:
		r = Failure
		if respondsToOthers := !c.stream && e.respondedAt > c.start; respondsToOthers {
			r = ServerError
		}
	}
	if isLongRunning || isUnusual {
		latency = unmeasured
	} else if c.responded && !c.stream {
		latency -= c.connecting // See [Call.Connected].
	}
	e.measure(now, latency, r)
	switch r {
	case Success:
		if e.consecutiveFailures >= downCalls {
			s.recoveredAt.Store(int64(now)) // Others may have recovered too; see [endpoint.isDueForProbe].
		}
		e.calls.Add(now, 1)
		e.consecutiveFailures = 0
	case ServerError, Failure:
		e.countFailure(now, o.Err)
	}
	return r
}

// countFailure counts a failed call. The caller must hold e.mu.
func (e *endpoint) countFailure(now time.Duration, err error) {
	e.calls.Add(now, 1)
	e.failures.Add(now, 1)
	e.consecutiveFailures++
	if err != nil {
		e.lastFailure = err
	}
	if limit := e.service.options.ejection.ConsecutiveFailures; limit > 0 && e.consecutiveFailures%limit == 0 {
		e.service.mayEject.Store(true)
		e.service.wakeMaintenance()
	}
}

// countEndOfResponse counts the end of a response whose beginning was counted.
func (e *endpoint) countEndOfResponse(r Result, start time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch r {
	case Success:
		e.brokenResponses = 0
	case ClientError: // gRPC can have its status in the trailers.
		e.brokenResponses = 0
		e.clientErrors.add(r)
	case Neutral, Rejected, Abandoned:
	default:
		now := e.service.balancer.now()
		e.measure(now, unmeasured, ServerError)
		e.failures.Add(now, 1)
		// All streams of a server break when it restarts. That says nothing about new ones.
		if r == TimedOut || now-start < MinResponseWait {
			e.brokenResponses++
		}
	}
}
