package timeline

import (
	"cmp"
	"fmt"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/history"
)

func rolloutEvent(r *history.RolloutChange) event {
	kind := api.KindRelease
	if r.Stage == history.StageRolledBack {
		kind = api.KindRollback
	}
	e := singleEvent(kind, r)
	e.version = r.Version
	return e
}

func rolloutMessage(r *history.RolloutChange) string {
	subject := subjectOf(r.Service, r.Version)
	switch r.Stage {
	case history.StageStarted:
		return subject + " began its rollout"
	case history.StageRetried:
		return subject + " can be rolled out again: " + cmp.Or(RolloutReason(r.Reason), "an operator requested a retry")
	case history.StagePromoted:
		return joined(subject+" promoted", ": ", RolloutReason(r.Reason))
	case history.StageSkipped:
		return subject + " accepted without a baseline comparison: " + RolloutReason(r.Reason)
	default:
		return joined(subject+" rolled back", ": ", RolloutReason(r.Reason))
	}
}

// RolloutReason explains a verdict. It returns "" for a reason without a code.
func RolloutReason(r registry.RolloutReason) string {
	const slow = "canary %s latency %s, baseline %s"
	canary, baseline := r.Canary, r.Baseline
	switch r.Code {
	case registry.RolloutReasonPassed:
		if canary.Successful == 0 { // Both sides had only long polls or 4xx responses.
			return fmt.Sprintf("canary performed no worse than the baseline; %d of %d calls failed",
				canary.Failed, canary.Calls)
		}
		return fmt.Sprintf("canary performed no worse than the baseline; %d of %d calls succeeded",
			canary.Successful, canary.Calls)
	case registry.RolloutReasonManual:
		return "accepted manually"

	case registry.RolloutReasonAlreadyRunning:
		return "this version was already running when automatic rollouts were enabled or restored"
	case registry.RolloutReasonNoBaseline:
		return "no baseline instances were registered"
	case registry.RolloutReasonBaselineUnhealthy:
		return fmt.Sprintf("the baseline had no healthy instance for %s", registry.RolloutGracePeriod)
	case registry.RolloutReasonBaselineFailing:
		if baseline.Calls == 0 {
			return "the baseline received none of its share of the calls, and most canary calls succeeded"
		}
		return fmt.Sprintf("the baseline was in an outage (most of its calls failed for %s), "+
			"and most canary calls succeeded", registry.RolloutGracePeriod)
	case registry.RolloutReasonNoTraffic:
		if canary.Calls+baseline.Calls == 0 {
			return "no traffic reported; route requests through the SDK or 'muster proxy'"
		}
		return fmt.Sprintf("not enough traffic: %d successful calls to the canary, %d calls to the baseline",
			canary.Successful, baseline.Calls)
	case registry.RolloutReasonSuperseded:
		return fmt.Sprintf("superseded by version %s before the comparison finished", r.SupersededBy)

	case registry.RolloutReasonFailures:
		what := "failed"
		if canary.Stalled > 0 {
			what = "failed or stalled"
		}
		return compareFailures(what, r, func(s registry.RolloutStats) uint64 { return s.Failed + s.Stalled })
	case registry.RolloutReasonClientErrors:
		return compareFailures("failed or returned 4xx", r, func(s registry.RolloutStats) uint64 {
			return s.Failed + s.Stalled + s.ClientErrors
		})
	case registry.RolloutReasonMostFailed:
		if baseline.Calls == 0 {
			return fmt.Sprintf("%d of %d calls to the canary failed", canary.Failed, canary.Calls)
		}
		return compareFailures("failed", r, func(s registry.RolloutStats) uint64 { return s.Failed })
	case registry.RolloutReasonSlowMedian:
		return fmt.Sprintf(slow, "median", canary.Median, baseline.Median)
	case registry.RolloutReasonSlowP90:
		return fmt.Sprintf(slow, "p90", canary.P90, baseline.P90)
	case registry.RolloutReasonCrashes:
		return fmt.Sprintf("the canary crashed or failed health checks more often than the baseline (%d versus %d)",
			canary.Crashes, baseline.Crashes)
	case registry.RolloutReasonUnhealthy:
		return fmt.Sprintf("the canary had no healthy instance for %s", registry.RolloutGracePeriod)
	case registry.RolloutReasonNoIdentity:
		return "callers cannot reach the canary, because the service's access rules require mTLS " +
			"and the canary does not use it"
	case registry.RolloutReasonNoCalls:
		return fmt.Sprintf("the canary received no calls while the baseline received %d; "+
			"check that callers can connect to it, and that it matches their tags and filters", baseline.Calls)
	case registry.RolloutReasonStopped:
		return "all of its instances were stopped before the verdict"
	case registry.RolloutReasonAborted:
		return "aborted manually"
	default:
		return string(r.Code)
	}
}

func compareFailures(what string, r registry.RolloutReason, counted func(registry.RolloutStats) uint64) string {
	percent := func(s registry.RolloutStats) string {
		return api.Percent(float64(counted(s)) / float64(max(s.Calls, 1)))
	}
	return fmt.Sprintf("%d of %d calls to the canary %s (%s), versus %d of %d to the baseline (%s)",
		counted(r.Canary), r.Canary.Calls, what, percent(r.Canary),
		counted(r.Baseline), r.Baseline.Calls, percent(r.Baseline))
}
