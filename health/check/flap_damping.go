package check

import (
	"time"

	"github.com/musterhq/muster/store/history"
)

const (
	// An instance that its checks have taken out flapThreshold times within flapWindow is damped: it returns only after
	// it has passed its checks for minHold. The time doubles with each further failure, up to maxHold.
	flapThreshold = 3
	flapWindow    = 5 * time.Minute
	minHold       = 30 * time.Second
	maxHold       = 5 * time.Minute
)

// holdTime returns how long an instance must pass its checks before it returns, given its latest status changes.
func holdTime(transitions []*history.Transition) time.Duration {
	failures := 0
	var last int64
	for _, t := range transitions {
		if t.To == history.ConditionAbsent || (t.Cause.Rule == history.RuleRegistered && t.From != t.To) {
			break // Another process has registered since.
		}
		byCheck := t.Cause.Rule == history.RuleCheckFailed || t.Cause.Rule == history.RuleCheckTimeout
		switch {
		case t.To != history.ConditionUnhealthy:
			continue
		case !byCheck && failures == 0:
			return 0 // The latest removal was by a user or an expired lease.
		case !byCheck:
			continue
		case failures == 0:
			last = t.Time // Damping ends only when the instance recovers, even if that takes longer than the window.
		}
		if last-t.Time > int64(flapWindow) {
			break
		}
		failures++
	}
	if failures < flapThreshold {
		return 0
	}
	return min(minHold<<min(failures-flapThreshold, 10), maxHold)
}
