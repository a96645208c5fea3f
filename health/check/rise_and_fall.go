package check

import (
	"time"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/registry"
)

// thresholdCounter decides when the status of a check changes. It counts the latest results that
// agree with each other, and compares them with the thresholds [registry.Check.Rise] and
// [registry.Check.Fall].
type thresholdCounter struct {
	good, passed, warnings, failures int // in a row, including the last result
	goodSince                        time.Time
}

// add counts a result. A probe that could not run does not reset the counts.
func (c *thresholdCounter) add(o probe.Outcome, now time.Time) {
	if !o.Conclusive() {
		return
	}
	if o.Good() && c.good == 0 {
		c.goodSince = now
	}
	next := thresholdCounter{goodSince: c.goodSince}
	switch o {
	case probe.Passed:
		next.good = c.good + 1
		next.passed = c.passed + 1
	case probe.Warning:
		next.good = c.good + 1
		next.warnings = c.warnings + 1
	default:
		next.failures = c.failures + 1
	}
	*c = next
}

// status returns the status that a check should have. The current status changes only after several
// results in a row, as the thresholds of the check demand. But if the status is unknown, the first
// result decides.
func (c *thresholdCounter) status(check *registry.Check) registry.Status {
	next := registry.Unhealthy
	switch {
	case c.passed > 0:
		next = registry.Healthy
	case c.warnings > 0:
		next = registry.Warning
	}

	var enough bool
	switch check.Status {
	case registry.Healthy:
		enough = c.failures >= check.Fall || c.warnings >= check.Fall
	case registry.Warning:
		enough = c.failures >= check.Fall || c.passed >= check.Rise
	case registry.Unhealthy:
		enough = c.good >= check.Rise
	default:
		enough = c.good+c.failures > 0
	}
	if enough {
		return next
	}
	return check.Status
}
