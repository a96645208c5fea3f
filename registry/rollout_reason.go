package registry

// RolloutReason explains why a rollout ended. It consists of a reason code and the supporting
// statistics.
type RolloutReason struct {
	Code RolloutReasonCode `json:"code"`

	// Canary and Baseline hold the call statistics that determined the outcome of the rollout. Some
	// of the statistics may cover only recent calls. Both fields are zero if the outcome did not
	// depend on statistics, for example because an operator ended the rollout.
	Canary   RolloutStats `json:"canary,omitzero"`
	Baseline RolloutStats `json:"baseline,omitzero"`

	// SupersededBy is the newer version that ended the rollout. It is set only if Code is
	// [RolloutReasonSuperseded].
	SupersededBy string `json:"superseded_by,omitempty"`
}

// RolloutStats holds the statistics for either the canary or the baseline during a rollout. Retries
// are not counted.
type RolloutStats struct {
	Calls        uint64 `json:"calls"`
	Successful   uint64 `json:"successful"`    // calls with a status below 400
	Failed       uint64 `json:"failed"`        // calls with a 5xx or 429 status, or with no response
	Stalled      uint64 `json:"stalled"`       // calls that waited over 15s for headers, even if they then succeeded
	ClientErrors uint64 `json:"client_errors"` // calls with a 4xx status other than 429

	// Crashes counts how often instances crashed or became unhealthy. Multiple failures within the
	// same 5-second sampling interval count as one crash.
	Crashes uint64 `json:"crashes"`

	// Median and P90 are the 50th and 90th percentiles of call latency. They exclude failed calls
	// and calls made during warm-up. Both fields are zero if no calls were measured.
	Median Duration `json:"median"`
	P90    Duration `json:"p90"`
}

// RolloutReasonCode identifies the rule that ended a rollout. The codes are persisted, so their
// values must not change.
type RolloutReasonCode string

// These codes explain why a rollout ended as [RolloutPromoted].
const (
	RolloutReasonPassed RolloutReasonCode = "passed" // the final comparison found no regression
	RolloutReasonManual RolloutReasonCode = "manual" // an operator promoted the canary; the history records who
)

// These codes explain why a rollout ended as [RolloutSkipped].
const (
	// RolloutReasonAlreadyRunning means that the version was already running when automatic
	// rollouts were enabled, either by an operator or by the restore of a backup.
	RolloutReasonAlreadyRunning RolloutReasonCode = "already_running"

	// RolloutReasonNoBaseline means that no baseline instance was registered.
	RolloutReasonNoBaseline RolloutReasonCode = "no_baseline"

	// RolloutReasonBaselineUnhealthy means that the baseline remained unhealthy throughout
	// [RolloutGracePeriod].
	RolloutReasonBaselineUnhealthy RolloutReasonCode = "baseline_unhealthy"

	// RolloutReasonBaselineFailing means that most calls to the baseline were failing, and that the
	// outage lasted at least [RolloutGracePeriod]. It can also mean that the baseline received none
	// of the calls that its share should have given it.
	RolloutReasonBaselineFailing RolloutReasonCode = "baseline_failing"

	// RolloutReasonNoTraffic means that the service was idle for the duration of the rollout, so the
	// canary could not be compared with the baseline.
	RolloutReasonNoTraffic RolloutReasonCode = "no_traffic"
)

// These codes explain why a rollout ended as [RolloutRolledBack].
const (
	// RolloutReasonFailures means that calls to the canary failed or stalled at a higher rate than
	// calls to the baseline.
	RolloutReasonFailures RolloutReasonCode = "failures"

	// RolloutReasonClientErrors means that the canary had a higher total error rate than the
	// baseline. The total includes client errors (4xx) as well as failed and stalled calls.
	RolloutReasonClientErrors RolloutReasonCode = "client_errors"

	// RolloutReasonMostFailed means that most calls to the canary failed. This verdict does not
	// depend on how well the baseline performed.
	RolloutReasonMostFailed RolloutReasonCode = "most_failed"

	// RolloutReasonSlowMedian means that the canary's median latency was too high compared with the
	// baseline's.
	RolloutReasonSlowMedian RolloutReasonCode = "slow_median"

	// RolloutReasonSlowP90 means that the canary's p90 latency was too high compared with the
	// baseline's.
	RolloutReasonSlowP90 RolloutReasonCode = "slow_p90"

	// RolloutReasonCrashes means that the canary crashed too often compared with the baseline.
	RolloutReasonCrashes RolloutReasonCode = "crashes"

	// RolloutReasonUnhealthy means that the canary had no healthy instances for at least
	// [RolloutGracePeriod], because they had crashed or were failing their health checks.
	RolloutReasonUnhealthy RolloutReasonCode = "unhealthy"

	// RolloutReasonNoIdentity means that callers had to skip the canary for at least
	// [RolloutGracePeriod], because it lacked the mTLS that the service's access rules require.
	RolloutReasonNoIdentity RolloutReasonCode = "no_identity"

	// RolloutReasonNoCalls means that the canary received none of the calls that its share should
	// have given it.
	RolloutReasonNoCalls RolloutReasonCode = "no_calls"

	// RolloutReasonAborted means that an operator aborted the rollout. The history records who did
	// so.
	RolloutReasonAborted RolloutReasonCode = "aborted"
)

// RolloutReasonSuperseded means that the rollout ended early because the rollout of another version
// began. The old canary is then either rolled back or accepted.
//
// Rolling back is the default, but it could overload the baseline if the canary already serves most
// of the traffic. The canary is therefore accepted without finishing its evaluation (state
// [RolloutSkipped]) if both of the following are true:
//
//   - The rollout is past its first step, in which [Rollout.Cap] limits the canary's traffic.
//   - There are more healthy canary instances than running baseline instances. An instance counts
//     as running unless its lease has expired.
const RolloutReasonSuperseded RolloutReasonCode = "superseded"

// RolloutReasonStopped means that the rollout ended without a verdict, because all instances of the
// canary were stopped. The version is new again, so this code appears only in the history.
const RolloutReasonStopped RolloutReasonCode = "stopped"

// RolloutReasonCodes returns a new slice containing all reason codes.
func RolloutReasonCodes() []RolloutReasonCode {
	return []RolloutReasonCode{
		RolloutReasonPassed, RolloutReasonManual,
		RolloutReasonAlreadyRunning, RolloutReasonNoBaseline, RolloutReasonBaselineUnhealthy,
		RolloutReasonBaselineFailing, RolloutReasonNoTraffic,
		RolloutReasonFailures, RolloutReasonClientErrors, RolloutReasonMostFailed, RolloutReasonSlowMedian,
		RolloutReasonSlowP90, RolloutReasonCrashes, RolloutReasonUnhealthy, RolloutReasonAborted,
		RolloutReasonSuperseded, RolloutReasonNoIdentity, RolloutReasonNoCalls, RolloutReasonStopped,
	}
}
