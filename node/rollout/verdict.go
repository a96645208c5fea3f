package rollout

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

const (
	// maxWaitForInstance is how long after its start a rollout waits for a healthy instance.
	maxWaitForInstance = registry.Duration(30 * time.Minute)

	// maxUnhealthy is how long a canary with a share may have no healthy instance.
	maxUnhealthy = 30 * time.Second

	// The canary goes back after maxCrashes, if that is more than crashFactor times the rest's. After
	// an earlier crash, the step waits for calmAfterCrash.
	maxCrashes     = 3
	crashFactor    = 2
	calmAfterCrash = 30 * time.Second
)

// decision is what follows from a reading.
type decision struct {
	action     fsm.RolloutAction
	reason     registry.RolloutReason // if the rollout ends
	waitingFor string                 // with [fsm.Wait]; it completes "waiting for", and is not stored
}

// decideWaiting decides about a rollout that has no step yet. age is the time since its start.
func decideWaiting(r *registry.Rollout, versions catalog.Versions, age time.Duration) decision {
	limit := min(maxWaitForInstance, r.MaxWait)
	switch {
	case age >= time.Duration(limit):
		reason := registry.RolloutReason{Code: registry.VerdictNoInstance, Period: limit}
		return decision{action: fsm.GiveUp, reason: reason}
	case versions[r.Version].Healthy > 0:
		return decision{action: fsm.Proceed}
	}
	// The running versions reveal a typing error.
	running := cmp.Or(strings.Join(versions.Running(), ", "), "none")
	const format = "a healthy instance with the metadata version=%s, for up to %s; running versions: %.200s"
	return decision{waitingFor: fmt.Sprintf(format, r.Version, limit, running)}
}

// step is what one leader has seen of one step. It has no clock: each reading counts as
// [readInterval].
type step struct {
	rollout    *registry.Rollout // with the figures of the earlier steps
	comparison comparison
	elapsed    time.Duration

	shareOfGroups float64 // what the manual shares leave for the canary and the rest, in percent

	canaryDownFor, restDownFor time.Duration // how long each group has had no healthy instance
	canaryCrashes, restCrashes uint64        // in the whole rollout
	calmAt                     time.Duration // the value of elapsed from which the last crash is past
}

// newStep begins the present step of a policy's running rollout.
func newStep(p *registry.Policy) *step {
	r := p.Rollout
	return &step{
		rollout:       r,
		comparison:    comparison{share: canaryShare(p), minCalls: float64(r.MinCalls)},
		shareOfGroups: p.ManualSplit().Rest(),
		canaryCrashes: r.Canary.Crashes,
		restCrashes:   r.Rest.Crashes,
	}
}

// canaryShare returns the value for [comparison.share].
func canaryShare(p *registry.Policy) float64 {
	return p.Rollout.Share / (p.Rollout.Share + p.Split.Rest())
}

func (s *step) add(r *reading) {
	s.elapsed += readInterval
	s.comparison.add(r)

	s.canaryDownFor += readInterval
	if r.healthyCanaries > 0 {
		s.canaryDownFor = 0
	}
	s.restDownFor += readInterval
	if r.healthyRest > 0 {
		s.restDownFor = 0
	}

	if r.canaryCrashed {
		s.canaryCrashes++
		s.calmAt = s.elapsed + calmAfterCrash
	}
	if r.restCrashed {
		s.restCrashes++
	}
}

// decide returns what follows from the readings so far. age is the time since the rollout's start.
func (s *step) decide(age time.Duration) decision {
	if reason := s.reasonToRollBack(); reason.Code != "" {
		return decision{action: fsm.RollBack, reason: reason}
	}
	waitingFor := s.waitingFor()
	switch {
	case waitingFor == "" && s.isLast():
		return decision{action: fsm.Proceed, reason: s.reasonToPromote()}
	case age >= time.Duration(s.rollout.MaxWait):
		return s.giveUp()
	case waitingFor == "":
		return decision{action: fsm.Proceed}
	default:
		return decision{waitingFor: waitingFor}
	}
}

func (s *step) isLast() bool { return s.rollout.Step == len(s.rollout.Plan()) }

// reasonToRollBack says why the canary must go back. Otherwise the reason has no code.
func (s *step) reasonToRollBack() (reason registry.RolloutReason) {
	if s.restIsBroken() {
		return reason // Never go back to something worse.
	}
	restIsHealthy := s.restDownFor == 0
	whileBroken := s.comparison.whileBroken.canary
	keepsFailing := s.comparison.brokenInARow >= brokenReadings && whileBroken.count >= windowTries
	switch {
	case s.crashesMore() && s.canaryCrashes >= maxCrashes:
		reason.Code = registry.VerdictCrashes
		reason.Canary.Crashes = s.canaryCrashes
		reason.Rest.Crashes = s.restCrashes
		return reason
	case s.canaryDownFor >= maxUnhealthy && restIsHealthy:
		return registry.RolloutReason{Code: registry.VerdictUnhealthy, Period: registry.Duration(maxUnhealthy)}
	case s.restIsDead() && keepsFailing:
		// At 0, the canary keeps the calls unless an older version is healthy.
		return groups{canary: whileBroken}.reason(registry.VerdictFailsAlone)
	}
	return s.comparison.reasonToRollBack()
}

func (s *step) crashesMore() bool { return s.canaryCrashes > crashFactor*s.restCrashes }

// waitingFor says what the step needs before it can end, or returns "".
func (s *step) waitingFor() string {
	if s.canaryDownFor > 0 {
		return "a healthy instance"
	}
	if s.crashesMore() && s.elapsed < s.calmAt {
		return fmt.Sprintf("%s without another crash", calmAfterCrash)
	}
	if calls := s.waitingForCalls(); calls != "" {
		return calls
	}
	if s.elapsed < time.Duration(s.rollout.StepTime) {
		return fmt.Sprintf("the step time of %s", s.rollout.StepTime)
	}
	return ""
}

func (s *step) waitingForCalls() string {
	c := &s.comparison
	if s.restIsDead() || s.restIsBroken() {
		// There is nothing to compare with, and the canary may be the fix.
		if s.canaryFailsMost() {
			return "successful calls, because most of its calls fail"
		}
		return ""
	}
	if suspicion := c.suspicion(triesOf(s.rollout.Rest)); suspicion != "" {
		return "more calls, because " + suspicion
	}

	successful, required := s.countedCalls()
	switch {
	case !required:
		return ""
	case successful < c.minCalls:
		return fmt.Sprintf("%.0f successful calls (%.0f so far)", c.minCalls, successful)
	case c.isAvoided(c.open):
		return "more calls, because callers have avoided it lately"
	}
	return ""
}

func (s *step) canaryFailsMost() bool {
	return s.comparison.total.withClientErrors().canary.failedShare() > brokenExcess
}

// countedCalls returns the canary's successful calls that count for MinCalls, and whether this step
// requires them.
func (s *step) countedCalls() (successful float64, required bool) {
	if s.isLast() {
		return s.comparison.total.canary.successful, true
	}
	nextShare := s.rollout.Plan()[s.rollout.Step]
	return s.allSteps().canary.successful, nextShare > registry.MaxUnprovenShare
}

// restIsDead needs a whole step time, so that a restart of the rest lets no canary pass untested.
func (s *step) restIsDead() bool { return s.restDownFor >= time.Duration(s.rollout.StepTime) }

func (s *step) restIsBroken() bool { return s.restFailsMore(brokenExcess, certainP) }

// restIsWorse accepts less certainty for a large excess, because open circuit breakers leave a
// broken rest only single tries, or none.
func (s *step) restIsWorse() bool {
	all := s.allSteps()
	if all.rest.successful == 0 && all.canary.successful >= windowTries {
		return true
	}
	return s.restFailsMore(minFailureExcess, certainP) || s.restFailsMore(brokenExcess, suspectP)
}

// restFailsMore looks at the whole rollout, unless the present step shows the opposite.
func (s *step) restFailsMore(minExcess, maxP float64) bool {
	if s.comparison.total.withClientErrors().failsMore(minFailureExcess, suspectP) {
		return false
	}
	return s.allSteps().withClientErrors().swapped().failsMore(minExcess, maxP)
}

func (s *step) reasonToPromote() registry.RolloutReason {
	switch {
	case s.restIsDead():
		return s.allSteps().reason(registry.VerdictBaselineDown)
	case s.restIsBroken():
		return s.allSteps().reason(registry.VerdictBaselineFailing)
	default:
		return s.allSteps().reason(registry.VerdictPassed)
	}
}

func (s *step) giveUp() decision {
	decide := func(action fsm.RolloutAction, code registry.RolloutReasonCode) decision {
		reason := s.allSteps().reason(code)
		reason.Period = s.rollout.MaxWait
		return decision{action: action, reason: reason}
	}
	// A canary at 0 still gets the calls of a dead rest. A failing one must lose them when the rest returns.
	restIsGone := s.restIsDead() || s.restDownFor == s.elapsed
	switch {
	case restIsGone && !s.canaryFailsMost():
		return decide(fsm.GiveUpAndKeepShare, registry.VerdictBaselineDown)
	case s.restIsWorse():
		return decide(fsm.GiveUpAndKeepShare, registry.VerdictBaselineFailing)
	case s.allSteps().count() == 0:
		return decide(fsm.GiveUp, registry.VerdictNoTraffic)
	default:
		return decide(fsm.GiveUp, registry.VerdictTimeout)
	}
}

// allSteps returns the tries of the whole rollout.
func (s *step) allSteps() groups {
	earlier := groups{canary: triesOf(s.rollout.Canary), rest: triesOf(s.rollout.Rest)}
	return earlier.plus(s.comparison.total)
}
