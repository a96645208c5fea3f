package lb

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/breaker"
)

// A circuit breaker moves calls from a bad instance to good ones. But one broken path, one dependency
// or one hostile visitor can open the breakers of all instances. Obeying them would then overload the
// remaining instances, block the paths that work, and delay the recovery. So:
//
//  1. If the open breakers of a version are not outnumbered by its usable instances, they are
//     ignored. Only instances that accept connections count here. Envoy calls this panic mode.
//  2. If no instance of any version is usable, even those that accept no connections get calls.
//
// Whether an instance accepts connections is the only evidence that does not depend on the request.
// So it is also the only reason for which a call is rejected; see [reach.takeTurn].

// LastResort reports whether no instance was usable, so that the call goes to one whose circuit
// breaker is not closed. The service is in trouble, so do not hedge such a call, and do not repeat it
// if it was sent.
func (c *Call) LastResort() bool { return c.lastResort }

func (e *endpoint) isReachable() bool { return e.reach.state.Load() == reachable }

func (e *endpoint) isUsable() bool { return e.isReachable() && e.breakerState() == breaker.Closed }

func anyUsable(groups []group) bool {
	return slices.ContainsFunc(groups, func(g group) bool { return slices.ContainsFunc(g.all, (*endpoint).isUsable) })
}

// ignoresBreakers reports whether rule 1 applies.
func (v *view) ignoresBreakers() bool {
	usable, open := 0, 0
	for _, e := range v.all {
		switch {
		case e.isUsable():
			usable++
		case e.isReachable():
			open++
		}
	}
	return open > 0 && open >= usable
}

// acquireIgnoringBreakers begins a call at an untried endpoint, whatever its breaker says. It compares
// costs with every strategy, because nothing else keeps calls from the worst instance now.
func (v *view) acquireIgnoringBreakers(q *Query, now time.Duration) (Call, bool) {
	remaining := slices.DeleteFunc(slices.Clone(v.all), func(e *endpoint) bool { return q.Tried.Has(e.id) })
	for len(remaining) > 0 {
		e := lowestCost(remaining, *q, now)
		needsTurn := e.reach.state.Load() == timingOut
		if needsTurn && !e.reach.takeTurn(now) {
			remaining = slices.DeleteFunc(remaining, func(other *endpoint) bool { return other == e })
			continue
		}
		call, err := e.tryBreaker(q, now) // Only calls that a breaker has admitted can close it.
		if err != nil {
			call = e.newCall(q, now, breaker.Permit{})
		}
		call.holdsTurn = needsTurn
		call.lastResort = true // unless another instance is usable, which the caller checks
		return call, true
	}
	return Call{}, false
}

// The states of a [reach].
const (
	reachable = iota
	refusing  // the last connection has failed at once
	timingOut // the last connection has failed after at least [minConnectTime]
)

// reach records whether an instance accepts connections. It is safe for concurrent use.
type reach struct {
	state atomic.Int32

	mu       sync.Mutex
	turnEnds time.Duration // when the next call may begin
}

func (r *reach) connected() {
	if r.state.Load() != reachable {
		r.state.Store(reachable)
	}
}

func (r *reach) connectionFailed(timedOut bool) {
	if timedOut {
		r.state.Store(timingOut)
	} else {
		r.state.Store(refusing)
	}
}

// takeTurn admits one call at a time to an instance whose connections time out, so that the others
// fail at once instead of piling up. A turn lasts at most [FairTime], because TCP retransmits ever more
// rarely: an old attempt to connect would notice late that the instance is back.
//
// An instance that refuses connections needs no turns, because its calls fail at once anyway.
func (r *reach) takeTurn(now time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now < r.turnEnds {
		return false
	}
	r.turnEnds = now + FairTime
	return true
}

// endTurn ends the turn that was taken at start, unless another one has begun.
func (r *reach) endTurn(start time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.turnEnds == start+FairTime {
		r.turnEnds = 0
	}
}
