package rollout

import (
	"time"

	"github.com/musterhq/muster/registry"
)

// This file has the rules for a rollout that lacks evidence. Missing evidence neither accepts nor
// rejects a version, so these rules tell an absence of calls or instances that means something from
// one that does not.

// minExpectedTries is how many tries a side must have missed to count as unreachable. If it could be
// reached, the chance of getting none of them would be e^-20.
const minExpectedTries = 20

// traffic tracks how much the service was called.
type traffic struct {
	// These are how many tries each side should have had by its share. They leave out tries with a
	// sticky key, because all of those can belong to a few users.
	canaryExpected, baselineExpected float64
	keyedTries                       float64

	// These count only the time in which both sides were healthy.
	sinceTry, sinceUnkeyedTry time.Duration

	// isOnlyKeyed reports whether the latest tries came after the duration was over, and after a
	// whole duration without an unkeyed try.
	isOnlyKeyed bool
}

func (j *judge) trackTraffic(r *reading) {
	t := &j.traffic
	if r.hasBothSides() {
		t.sinceTry += readInterval
		t.sinceUnkeyedTry += readInterval
	}
	if r.hasBothSides() && j.last.hasBothSides() {
		// Reports arrive up to one reading late, so each side gets the lower of its two shares.
		t.canaryExpected += r.unkeyedTries * min(r.share, j.last.share) / 100
		t.baselineExpected += r.unkeyedTries * (100 - max(r.share, j.last.share)) / 100
	}
	t.keyedTries += r.tries.count() - r.unkeyedTries
	if r.unkeyedTries > 0 {
		t.sinceUnkeyedTry = 0
	}
	if r.tries.count()+r.otherTries > 0 {
		t.sinceTry = 0
		t.isOnlyKeyed = t.sinceUnkeyedTry >= j.duration
	}
}

// verdictWithoutFault judges a canary in which the last comparison has found no fault. That accepts
// it only if the comparison could have found one, or if none is possible. Otherwise the rollout
// continues.
func (j *judge) verdictWithoutFault() verdict {
	canary, baseline := j.total.canary, j.total.baseline
	baselineIsUnreachable := baseline.count == 0 && j.traffic.baselineExpected >= minExpectedTries
	switch {
	case canary.count == 0 && j.traffic.canaryExpected >= minExpectedTries:
		return j.rollBack(registry.RolloutReasonNoCalls)
	case !j.last.isComplete:
		return verdict{}
	case j.total.areComparable():
		return j.verdict(registry.RolloutPromoted, registry.RolloutReasonPassed, j.total, &j.latencies)
	case baselineIsUnreachable && canary.successful >= minSuccesses:
		return j.skip(registry.RolloutReasonBaselineFailing)
	case j.isIdle():
		return j.skip(registry.RolloutReasonNoTraffic)
	}
	return verdict{}
}

// isIdle reports whether the service has had no call for a whole duration. A lull does not count if
// it follows many calls that could not test the canary, because their callers will be back.
func (j *judge) isIdle() bool {
	wasBusy := j.traffic.keyedTries >= minExpectedTries || j.total.canary.count >= minExpectedTries
	return j.traffic.sinceTry >= j.duration && !wasBusy
}

// areComparable reports whether both sides have had tries, and the canary has shown that it can
// succeed. That is not required if the baseline hasn't either, as with long polls.
func (s sides) areComparable() bool {
	haveTries := s.canary.count > 0 && s.baseline.count > 0
	return haveTries && (s.canary.successful > 0 || s.baseline.successful == 0)
}

// absence tracks the time since the canary was last healthy. It counts only while the baseline
// works, because an outage of both sides says nothing about either.
type absence struct {
	failingFor time.Duration // with evidence against the canary
	goneFor    time.Duration // without an instance, since the last one was stopped
	waitingFor time.Duration // with instances that are in maintenance or have no check result
}

func (j *judge) trackAbsence(r *reading) {
	a := &j.absence
	if r.canary != gone {
		a.goneFor = 0
	}
	switch {
	case r.canary == healthy:
		*a = absence{}
	case !r.baselineHealthy || r.tries.baseline.failsMost():
	case r.canary == waiting:
		a.waitingFor += readInterval
	case r.canary == gone && !j.crashesMore():
		a.goneFor += readInterval
	default:
		a.failingFor += readInterval
	}
}

// verdictWithoutCanary ends the rollout of a canary that has been absent for the grace period. A
// canary that was merely stopped, as for a reboot, is forgotten, so that it starts again when it
// returns.
func (j *judge) verdictWithoutCanary() verdict {
	hasFailed := j.absence.failingFor >= registry.RolloutGracePeriod
	switch {
	case hasFailed && j.last.canary == uncallable:
		return j.rollBack(registry.RolloutReasonNoIdentity)
	case hasFailed:
		return j.rollBack(registry.RolloutReasonUnhealthy)
	case j.absence.goneFor < registry.RolloutGracePeriod:
		return verdict{}
	}
	if code := j.comparison.finalFailure(); code != "" {
		return j.rollBack(code)
	}
	return verdict{reason: registry.RolloutReason{Code: registry.RolloutReasonStopped}}
}

// obstacle is what keeps a rollout from its verdict. Nodes exchange these values.
type obstacle string

const (
	missingCounts  obstacle = "missing_counts" // a node has not responded
	fewCalls       obstacle = "few_calls"      // a side has had no call, but chance will give it one
	fewUsers       obstacle = "few_users"      // a side has had no call, and all calls have sticky keys
	noOutcomes     obstacle = "no_outcomes"    // the canary has had many calls, but none has succeeded
	absentInstance obstacle = "absent"         // see [absence.waitingFor]
)

// needsOperator reports whether the obstacle will probably stay.
func (o obstacle) needsOperator() bool {
	return o == fewUsers || o == noOutcomes || o == absentInstance
}

// obstacle returns why a rollout that has no verdict is overdue, or "".
func (j *judge) obstacle() obstacle {
	switch {
	case j.last.canary == waiting && j.absence.waitingFor >= registry.RolloutGracePeriod:
		return absentInstance
	case j.elapsed < j.duration:
		return ""
	case !j.last.isComplete:
		return missingCounts
	case j.total.canary.successful == 0 && j.total.canary.count >= minExpectedTries:
		return noOutcomes
	case j.traffic.isOnlyKeyed, j.traffic.sinceTry >= j.duration:
		return fewUsers
	}
	return fewCalls
}
