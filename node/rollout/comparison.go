package rollout

import (
	"cmp"
	"slices"

	"github.com/musterhq/muster/registry"
)

// The limits of the comparison. They were chosen with simulation_test.go.
const (
	// A window ends when both groups have had windowTries, or the canary alone canaryWindowTries.
	windowTries       = 20
	canaryWindowTries = 100

	// The least excess that matters: of failures, and of failures and 4xx together.
	minFailureExcess     = 0.01
	minClientErrorExcess = 0.1

	// An excess with a p-value below certainP decides. One below suspectP makes the step wait.
	certainP = 1e-4
	suspectP = 0.05

	// A burst of failures can hit any instance. So a rollback ignores the worse half of the
	// windows, within these limits.
	minIgnoredWindows = 4
	maxIgnoredWindows = 8

	// A group is broken if it fails brokenExcess more than the other one. The canary goes back after
	// brokenReadings in a row.
	brokenExcess   = 0.5
	brokenReadings = 3

	// The canary goes back if it is slow in slowWindows in a row. Fewer can be a cold start.
	slowWindows = 6
)

// comparison compares the canary with the rest during one step. Sums over several steps would
// mislead: an outage of both groups during a late step hits mostly the canary's calls.
type comparison struct {
	share    float64 // of the canary in the calls of both groups, from 0 to 1
	minCalls float64

	total          groups
	totalLatencies latencies

	windows       []groups // the complete ones; each has one or more readings
	open          groups   // the tries after them
	openLatencies latencies

	slowInARow int                    // of the last windows
	slowness   registry.RolloutReason // in the last window

	// If the canary fails most tries, its callers' circuit breakers open. Then it completes no
	// window, and its total hardly changes. So the last such readings have a sum of their own.
	brokenInARow int
	whileBroken  groups
}

// add adds the tries that were reported since the last reading.
func (c *comparison) add(r *reading) {
	c.total = c.total.plus(r.tries)
	c.totalLatencies.add(&r.latencies)
	c.open = c.open.plus(r.tries)
	c.openLatencies.add(&r.latencies)
	if c.fillsWindow(c.open) {
		c.endWindow()
	}

	if r.tries.withClientErrors().excess() > brokenExcess {
		c.brokenInARow++
	} else if r.tries.canary.count > 0 {
		c.brokenInARow = 0
		c.whileBroken = groups{}
	}
	if c.brokenInARow > 0 {
		c.whileBroken = c.whileBroken.plus(r.tries)
	}
}

func (c *comparison) fillsWindow(g groups) bool {
	bothHaveEnough := min(g.canary.count, g.rest.count) >= min(windowTries, c.minCalls)
	return bothHaveEnough || g.canary.count >= canaryWindowTries
}

func (c *comparison) endWindow() {
	c.slowness = c.openLatencies.slowness()
	if c.slowness.Code == "" {
		c.slowInARow = 0
	} else {
		c.slowInARow++
	}
	c.windows = append(c.windows, c.open)
	c.open = groups{}
	c.openLatencies = latencies{}
}

// isAvoided reports whether the canary has had less than half of the tries that its share promises.
func (c *comparison) isAvoided(g groups) bool {
	expected := c.share * g.count()
	return expected >= windowTries && g.canary.count < expected/2
}

// failureTest says what counts as a failure, and how much more of it matters.
type failureTest struct {
	counted   func(groups) groups
	minExcess float64
	code      registry.RolloutReasonCode
}

func (t failureTest) failsMore(g groups, maxP float64) bool {
	return t.counted(g).failsMore(t.minExcess, maxP)
}

func (c *comparison) failureTests() []failureTest {
	failures := failureTest{
		counted:   func(g groups) groups { return g },
		minExcess: minFailureExcess,
		code:      registry.VerdictFailures,
	}
	if c.isAvoided(c.total) {
		// Open circuit breakers hide how much an overloaded canary would fail.
		failures.minExcess = 0
	}
	clientErrors := failureTest{
		counted:   groups.withClientErrors,
		minExcess: minClientErrorExcess,
		code:      registry.VerdictClientErrors,
	}
	return []failureTest{failures, clientErrors}
}

// reasonToRollBack says why the canary must go back. Otherwise the reason has no code.
func (c *comparison) reasonToRollBack() registry.RolloutReason {
	for _, test := range c.failureTests() {
		if c.brokenInARow >= brokenReadings && test.failsMore(c.whileBroken, certainP) {
			return c.whileBroken.reason(test.code)
		}
		if test.failsMore(c.total, certainP) && test.failsMore(c.withoutBursts(test), suspectP) {
			return c.total.reason(test.code)
		}
	}
	if c.slowInARow >= slowWindows {
		return c.slowness
	}
	return registry.RolloutReason{}
}

// withoutBursts returns the tries without the windows in which the canary did worst.
func (c *comparison) withoutBursts(test failureTest) (sum groups) {
	half := (len(c.windows) + 1) / 2
	ignored := min(max(half, minIgnoredWindows), maxIgnoredWindows, len(c.windows))
	worstFirst := func(a, b groups) int { return cmp.Compare(test.counted(b).excess(), test.counted(a).excess()) }
	for _, window := range slices.SortedFunc(slices.Values(c.windows), worstFirst)[ignored:] {
		sum = sum.plus(window)
	}
	return sum
}

// suspicion says what looks wrong with the canary, or returns "". earlierRest has the rest's tries
// in the earlier steps.
func (c *comparison) suspicion(earlierRest tries) string {
	const failsMore = "it has failed more than the rest"
	if c.brokenInARow > 0 {
		return failsMore
	}
	var lastWindow groups
	if len(c.windows) > 0 {
		lastWindow = c.windows[len(c.windows)-1]
	}
	for _, test := range c.failureTests() {
		if test.failsMore(c.total, suspectP) || test.failsMore(lastWindow, suspectP) {
			return failsMore
		}
		// In the last step, the rest has too few tries to show at once that an excess is no chance.
		hasExcess := c.total.rest.count > 0 && test.counted(c.total).excess() >= test.minExcess
		if hasExcess && test.failsMore(c.total.plus(groups{rest: earlierRest}), suspectP) {
			return failsMore
		}
	}

	slowOverall := len(c.windows) > 0 && c.totalLatencies.isSlowAt(median)
	if c.slowInARow > 0 || slowOverall {
		return "it has been slower than the rest"
	}
	return ""
}
