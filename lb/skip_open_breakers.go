package lb

import (
	"math/rand/v2"
	"time"

	"github.com/musterhq/muster/breaker"
)

// acquire begins a call. The error is [ErrAllTried], or that of a circuit breaker.
//
// This and the other steps of [Service.Acquire] fill in one call, because returning it through all
// of them takes a fifth of the time. They leave it unchanged if they fail.
func (v *view) acquire(call *Call, q *Query, now time.Duration) error {
	// Usually most breakers are closed, and there is no need to look at each of them. If that has
	// changed since the view was published, the call continues below.
	mostAreClosed := 2*v.closedAtPublish() > len(v.all)
	if mostAreClosed && v.acquireWithBreakers(call, q, now) == nil {
		return nil
	}
	if v.hasTooManyOpenBreakers() && v.acquireIgnoringBreakers(call, q, now) {
		return nil
	}
	return v.acquireWithBreakers(call, q, now)
}

// closedAtPublish returns how many circuit breakers were closed when the view was published.
func (v *view) closedAtPublish() int {
	if v.far == nil {
		return len(v.near.endpoints)
	}
	return len(v.near.endpoints) + len(v.far.endpoints)
}

// acquireWithBreakers begins a call at an endpoint whose circuit breaker admits it.
func (v *view) acquireWithBreakers(call *Call, q *Query, now time.Duration) error {
	if e := v.drawHalfOpen(); e != nil && q.canProbe(e) {
		if v.tryBreaker(call, e, q, now) == nil {
			return nil
		}
	}
	// A breaker may have opened since the candidates were published. Then let the strategy choose
	// again, and finally try all.
	for range maxPicks {
		e := v.pick(q, now)
		if e == nil {
			break
		}
		if v.tryBreaker(call, e, q, now) == nil {
			return nil
		}
	}
	rejection := ErrAllTried
	for _, e := range v.all {
		if q.Tried.Has(e.id) {
			continue
		}
		if rejection = v.tryBreaker(call, e, q, now); rejection == nil {
			return nil
		}
	}
	return rejection
}

// canProbe reports whether the call can be the probe of an endpoint without waiting for it.
func (q *Query) canProbe(e *endpoint) bool { return !q.Tried.Has(e.id) && !q.Connecting[e.id] }

// tryBreaker begins a call if the circuit breaker of the endpoint admits it.
func (v *view) tryBreaker(call *Call, e *endpoint, q *Query, now time.Duration) error {
	if e.breaker != nil {
		var err error
		if call.permit, err = e.breaker.Allow(); err != nil {
			return err
		}
		if q.Stream && !q.Dial {
			call.permit.SucceedAfter(MinResponseWait)
		}
	}
	v.begin(call, e, q, now)
	return nil
}

// breakerChanged records the event and wakes the maintenance loop, which moves the endpoint to
// another pool.
func (s *serviceState) breakerChanged(e *endpoint, event breaker.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.endpoints[e.id] != e {
		return
	}
	s.changed = append(s.changed, e)
	s.addEvent(Event{
		Kind:     EventBreaker,
		Instance: e.id,
		Reason:   event.To.String(),
		For:      event.OpenFor,
		Cause:    event.Cause,
	})
	s.wakeMaintenance()
}

// drawHalfOpen draws an endpoint, and returns it if its circuit breaker is half-open. Strategies
// avoid such an endpoint because it has failed, so it would never be probed. The draw limits probes
// to the share that round robin would give it.
func (v *view) drawHalfOpen() *endpoint {
	if v.closedAtPublish() == len(v.all) {
		return nil
	}
	if e := v.all[rand.IntN(len(v.all))]; e.breakerState() == breaker.HalfOpen {
		return e
	}
	return nil
}
