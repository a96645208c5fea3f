package lb

import (
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/registry"
)

// Result is what a call says about its instance.
type Result int8

// The results. A call without a response is not always the fault of the instance: its caller may have had no time, or the
// request may be one that takes long everywhere. So [TimedOut] and [Expired] count as [ServerError] if the instance has
// responded to another call in the meantime, and otherwise as [Failure].
const (
	ByError     Result = iota // the classifier of the circuit breaker decides by the error; by default [breaker.Classify]
	Success                   // the instance works
	Failure                   // the instance failed
	Rejected                  // the instance works but is overloaded; it gets fewer calls, but is not ejected
	Neutral                   // the call says nothing about the instance, for example because it was canceled
	ServerError               // the instance works but had an error, such as status 500; with more errors than others, it gets fewer calls
	TimedOut                  // the instance did not respond within the timeout for calls to this service
	Expired                   // the deadline of the caller passed; neutral if the instance had less than [FairTime]
)

// FairTime is how long an instance must have had for a call until the lack of a response says something about it. A call
// whose deadline was shorter does not count. A stream that has run for this time is successful, whatever comes later.
const FairTime = time.Second

// Outcome describes the result of a call.
type Outcome struct {
	Err    error // also the reason that later errors name if the circuit breaker opens
	Result Result
	Load   Load // the load that the server reported; zero if it reported none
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

// Call is a call to a chosen instance. It is not safe for concurrent use. Do not copy it after its first use.
//
// Its four words are returned in registers. With more words, choosing an instance took twice as long.
type Call struct {
	service  *Service
	endpoint *endpoint
	progress progress
	permit   *permit // nil without a circuit breaker
}

// progress tells in one word how far a call is. If it is positive, the call has waited for its response since the time
// progress-1.
type progress time.Duration

const (
	ended     progress = 0  // or the end has no effect
	streaming progress = -1 // a stream, whose response may begin at any time
	responded progress = -2 // the response has begun
)

// unmeasured is the latency of a call whose duration says nothing about the instance.
const unmeasured time.Duration = -1

func (p progress) latency(now time.Duration) time.Duration {
	if p > ended {
		return now - time.Duration(p-1)
	}
	return unmeasured
}

// newCall counts a call to an endpoint.
func (s *Service) newCall(e *endpoint, q *Query, now time.Duration, permit *permit) Call {
	c := Call{service: s, endpoint: e, progress: progress(now) + 1, permit: permit}
	if q.Stream {
		c.progress = streaming
	}
	if !s.strategy.countsInFlight {
		return c
	}
	if first := e.inFlight.begin(!q.Stream); first && s.strategy.measures {
		e.waitingSince.Store(int64(now))
	}
	if s.strategy.countsTotal {
		s.inFlight.value.begin(!q.Stream)
	}
	return c
}

// Instance returns the chosen instance. It is shared, so do not change it.
func (c *Call) Instance() *registry.Instance { return c.endpoint.instance.Load() }

// ResponseStarted reports that the response has begun, for example that its headers have arrived. The outcome counts
// now, however long the response is, and the call is no longer a load for its instance. The caller still has to call
// [Call.Done].
func (c *Call) ResponseStarted(o Outcome) {
	p := c.progress
	if p == ended || p == responded {
		return
	}
	c.progress = responded
	s, e := c.service, c.endpoint
	if s.strategy.countsInFlight && p > ended {
		e.inFlight.responded()
		if s.strategy.countsTotal {
			s.inFlight.value.responded()
		}
	}
	if s.usesResults {
		c.count(&o, p)
	}
}

// Done ends the call. Only the first Done has an effect. After [Call.ResponseStarted], the outcome is that of the rest of
// the response: failures count as [ServerError]. After two of them, so does each response, until one ends with [Success].
func (c *Call) Done(o Outcome) {
	if c.progress != ended {
		c.done(&o)
	}
}

func (c *Call) done(o *Outcome) {
	s, e, p := c.service, c.endpoint, c.progress
	c.progress = ended
	if s.strategy.countsInFlight {
		e.inFlight.end(p > ended)
		if s.strategy.countsTotal {
			s.inFlight.value.end(p > ended)
		}
	}
	switch {
	case !s.usesResults:
	case p != responded:
		c.count(o, p)
	default:
		switch o.result(s.balancer.options.classify) {
		case Success:
			e.brokenResponses.Store(0)
		case Neutral, Rejected:
		default:
			e.countBrokenResponse(s)
		}
	}
}

// count counts the outcome of a call that was at p.
func (c *Call) count(o *Outcome, p progress) {
	s, e := c.service, c.endpoint
	now := s.balancer.now()
	r := o.result(s.balancer.options.classify)
	if r == Success && c.progress == responded && e.brokenResponses.Load() > 1 {
		r = ServerError // This response will probably break off, too.
	}
	switch r {
	case Success, ServerError, Rejected:
		e.waitingSince.Store(int64(now))
	case TimedOut, Expired:
		r = e.classifyTimeout(r, p, now)
		if p > ended {
			e.reportedAt.Store(0) // The last load report would hide that the instance hangs.
		}
	}
	failures := e.countFailures(r, o.Err)
	if s.strategy.measures {
		e.measure(now, p.latency(now), r, &s.strategy)
		if (r == Success || r == Rejected) && o.Load != (Load{}) { // A server that fails every request would report that it is idle.
			e.setReport(now, &o.Load)
		}
	}
	if ejection := s.balancer.options.ejection; ejection != nil {
		e.countForEjection(r)
		if limit := ejection.ConsecutiveFailures; limit > 0 && failures > 0 && failures%limit == 0 {
			s.wakeMaintenance()
		}
	}
	if c.permit != nil {
		switch r {
		case Failure:
			e.recordFailure(c.permit.route, o.Result == Expired, p.latency(now))
			c.permit.Fail(o.Err)
		case Success, ServerError:
			if e.failedRoutes.Load() != nil { // A needless write would slow down other CPUs.
				e.failedRoutes.Store(nil)
			}
			c.permit.Report(breaker.Success)
		default:
			c.permit.Report(breaker.Neutral)
		}
		s.permits.Put(c.permit)
		c.permit = nil
	}
}

// classifyTimeout decides what a call that was at p and got no response in time says about the endpoint.
func (e *endpoint) classifyTimeout(r Result, p progress, now time.Duration) Result {
	switch {
	case r == Expired && p.latency(now) < FairTime: // This includes streams, which last as long as the caller wants.
		return Neutral
	case p > ended && time.Duration(e.waitingSince.Load()) > time.Duration(p-1):
		return ServerError
	default:
		return Failure
	}
}

// countBrokenResponse counts a response that began, was counted, and then broke off.
func (e *endpoint) countBrokenResponse(s *Service) {
	if s.strategy.measures {
		e.measure(s.balancer.now(), unmeasured, ServerError, &s.strategy)
	}
	e.failures.Add(1)
	e.brokenResponses.Add(1)
}
