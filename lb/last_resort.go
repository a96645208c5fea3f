package lb

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/breaker"
)

// A circuit breaker moves calls from a bad instance to good ones. But one broken path, one
// dependency or one hostile visitor can open the breakers of all instances. Obeying them would then
// overload the remaining instances, block the paths that work, and delay the recovery. So the
// breakers of a version are obeyed only while its usable instances outnumber those that accept
// connections but are excluded by their breakers. Envoy calls the opposite state panic mode.
//
// Whether an instance accepts connections is the only evidence that does not depend on the request.
// Failed connections are therefore the only reason to reject a first try, or to send it to another
// version than the traffic split has chosen; see [reachability.acquireDialSlot].

// LastResort reports whether the instance was selected as a last resort. This happens when every
// instance is unreachable or has an open or half-open circuit breaker. To avoid adding load to a
// degraded service, do not hedge such a call, and retry it only if the request was never sent.
//
// It is for Muster's own use and may change in any release.
func (c *Call) LastResort() bool { return c.lastResort }

func (e *endpoint) isReachable() bool { return e.reachability.state.Load() == reachable }

// isUsable reports whether the instance accepts connections, and its circuit breaker is closed.
func (e *endpoint) isUsable() bool { return e.isReachable() && e.breakerState() == breaker.Closed }

func (v *view) hasReachableEndpoint() bool {
	return slices.ContainsFunc(v.all, (*endpoint).isReachable)
}

func (v *view) hasUsableEndpoint() bool { return slices.ContainsFunc(v.all, (*endpoint).isUsable) }

// hasTooManyOpenBreakers reports whether the circuit breakers are to be ignored.
func (v *view) hasTooManyOpenBreakers() bool {
	usable, excluded := 0, 0
	for _, e := range v.all {
		switch {
		case e.isUsable():
			usable++
		case e.isReachable():
			excluded++
		}
	}
	return excluded >= usable
}

// acquireIgnoringBreakers begins a call at an untried endpoint, whatever its breaker says.
func (v *view) acquireIgnoringBreakers(call *Call, q *Query, now time.Duration) bool {
	remaining := slices.DeleteFunc(slices.Clone(v.all), func(e *endpoint) bool { return q.Tried.Has(e.id) })
	for len(remaining) > 0 {
		e := pickIgnoringBreakers(remaining, q, now)
		needsDialSlot := e.reachability.state.Load() == timingOut
		if needsDialSlot && !e.reachability.acquireDialSlot(now) {
			remaining = slices.DeleteFunc(remaining, func(other *endpoint) bool { return other == e })
			continue
		}
		if v.tryBreaker(call, e, q, now) != nil { // Only calls that a breaker has admitted can close it.
			v.begin(call, e, q, now)
		}
		call.holdsDialSlot = needsDialSlot
		call.lastResort = !v.hasUsableEndpoint()
		return true
	}
	return false
}

// pickIgnoringBreakers picks by cost, whatever the strategy is: without the circuit breakers,
// nothing else keeps calls away from the worst instance. The exception is a call with an affinity
// key under the rendezvous strategy, which keeps its instance. endpoints must not be empty.
func pickIgnoringBreakers(endpoints []*endpoint, q *Query, now time.Duration) *endpoint {
	s := endpoints[0].service
	if s.affinityKey(q) != "" {
		return newRendezvous(s, poolKey{}, &endpointSet{endpoints: endpoints}).pick(*q, now)
	}
	return lowestCost(endpoints, *q, now)
}

// The states of a [reachability].
const (
	reachable = iota
	refusing  // the last connection has failed at once
	timingOut // the last connection has failed after at least [minConnectTime]
)

// maxDialSlotTime limits how long a call holds the slot of [reachability.acquireDialSlot]. TCP
// backs off its retransmissions, so an old attempt to connect would notice late that the instance
// is back.
const maxDialSlotTime = time.Second

// reachability records whether an instance accepts connections. It is safe for concurrent use.
type reachability struct {
	state    atomic.Int32
	failedAt atomic.Pointer[time.Duration] // when a connection has last failed; can be nil

	mu             sync.Mutex
	dialSlotExpiry time.Duration // when the next call may begin
}

func (r *reachability) markReachable() {
	if r.state.Load() != reachable { // Almost every call gets here, and a load is cheaper than a store.
		r.state.Store(reachable)
	}
}

func (r *reachability) markUnreachable(now time.Duration, timedOut bool) {
	r.failedAt.Store(&now)
	if timedOut {
		r.state.Store(timingOut)
	} else {
		r.state.Store(refusing)
	}
}

// acquireDialSlot admits one call at a time to an instance whose connections time out, so that the
// others fail fast instead of piling up. An instance that refuses connections needs no slot,
// because its calls fail fast anyway.
func (r *reachability) acquireDialSlot(now time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now < r.dialSlotExpiry {
		return false
	}
	r.dialSlotExpiry = now + maxDialSlotTime
	return true
}

// releaseDialSlot frees the slot that a call acquired at start, unless the slot has expired and
// another call has acquired it since.
func (r *reachability) releaseDialSlot(start time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.dialSlotExpiry == start+maxDialSlotTime {
		r.dialSlotExpiry = 0
	}
}
