package check

import (
	"time"

	"github.com/musterhq/muster/store/history"
)

const (
	// An instance that its checks have taken out flapThreshold times within flapWindow is damped:
	// it returns only after it has passed its checks for minHold. The time doubles with each
	// further failure, up to maxHold.
	flapThreshold = 3
	flapWindow    = 5 * time.Minute
	minHold       = 30 * time.Second
	maxHold       = 5 * time.Minute

	// maxDoublings keeps the hold time from overflowing before it is limited to maxHold.
	maxDoublings = 10
)

// holdTime returns how long an instance must pass its checks before it returns, given its latest
// status changes.
func holdTime(transitions []*history.Transition) time.Duration {
	failures := 0
	var lastFailure int64
	for _, t := range transitions {
		changedByRegistration := t.Cause.Code == history.CauseRegistered && t.From != t.To
		if t.To == history.ConditionAbsent || changedByRegistration {
			break // The earlier failures belong to a previous process.
		}

		byCheck := t.Cause.Code == history.CauseCheckFailed || t.Cause.Code == history.CauseCheckTimeout
		switch {
		case t.To != history.ConditionUnhealthy:
			continue
		case !byCheck && failures == 0:
			return 0 // The latest removal was by a user or an expired lease.
		case !byCheck:
			continue
		case failures == 0:
			// The window ends at the latest failure, not now. So damping lasts until the instance
			// recovers, even if that takes longer than the window.
			lastFailure = t.Time
		}
		if lastFailure-t.Time > int64(flapWindow) {
			break
		}
		failures++
	}

	if failures < flapThreshold {
		return 0
	}
	doublings := min(failures-flapThreshold, maxDoublings)
	return min(minHold<<doublings, maxHold)
}
