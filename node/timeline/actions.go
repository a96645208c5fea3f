package timeline

import (
	"slices"

	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/store/history"
)

// action is what the transition of an instance means to a reader.
type action uint8

const (
	started   action = iota
	upgraded         // registered again with another version
	takenOver        // registered by another process, although the previous one had not deregistered
	updated
	stopped
	exited
	failedToStart
	lostHeartbeats
	turnedUnhealthy
	turnedHealthy
	turnedUnknown
	removed
	enteredMaintenance
	leftMaintenance
	restored
	removedByRestore
)

func actionOf(t *history.Transition) action {
	switch t.Cause.Code {
	case history.CauseRegistered:
		return registrationAction(t)
	case history.CauseDeregistered:
		return stopped
	case history.CauseExited:
		return exited
	case history.CauseStartFailed:
		return failedToStart
	case history.CauseLeaseReaped:
		return removed
	case history.CauseMaintenance:
		if t.To == history.ConditionMaintenance {
			return enteredMaintenance
		}
		return leftMaintenance
	case history.CauseRestored:
		if t.To == history.ConditionAbsent {
			return removedByRestore
		}
		return restored
	default:
		return healthAction(t)
	}
}

func registrationAction(t *history.Transition) action {
	switch {
	case t.From == history.ConditionAbsent:
		return started
	case slices.ContainsFunc(t.Cause.Changes, history.FieldChange.IsVersion):
		return upgraded
	case t.Cause.NewProcess:
		return takenOver
	case len(t.Cause.Changes) == 0:
		return healthAction(t)
	default:
		return updated
	}
}

func healthAction(t *history.Transition) action {
	switch {
	case t.Cause.IsLostHeartbeat():
		return lostHeartbeats
	case t.To == history.ConditionHealthy:
		return turnedHealthy
	case t.To == history.ConditionUnhealthy:
		return turnedUnhealthy
	default:
		return turnedUnknown
	}
}

// restartsChecks reports whether the action can reset the instance's checks, so that its status is
// unknown until their first result.
func (a action) restartsChecks() bool {
	return slices.Contains([]action{started, upgraded, takenOver, updated}, a)
}

// isLoss reports whether the instance is out of discovery after the action, until it starts or
// recovers.
func (a action) isLoss() bool {
	return slices.Contains([]action{stopped, exited, failedToStart, lostHeartbeats, turnedUnhealthy}, a)
}

// occurrences returns how many changes a transition stands for, which is more than one in a crash
// loop.
func occurrences(t *history.Transition) int {
	if exit := t.Cause.Exit; exit != nil {
		return exit.Count
	}
	return 1
}

// crashes returns how many crashes a transition proves: its supervisor has reported a failure, or
// another process has found the instance still registered. Missing heartbeats prove none, because
// the process may be paused or cut off.
func crashes(t *history.Transition) int {
	hasFailed := t.Cause.Exit != nil && t.Cause.Exit.Failed()
	if hasFailed || actionOf(t) == takenOver {
		return occurrences(t)
	}
	return 0
}

// isSiteSyncWrite reports whether a sync has registered or deregistered a copy from another site.
// Nothing has started or stopped then, and the failover has records of its own.
func isSiteSyncWrite(t *history.Transition) bool {
	isWrite := t.Cause.Code == history.CauseRegistered || t.Cause.Code == history.CauseDeregistered
	return isWrite && sitecopy.Site(t.ID) != ""
}
