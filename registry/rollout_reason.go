package registry

// RolloutReason explains why a rollout ended. It consists of a reason code and the supporting
// statistics.
type RolloutReason struct {
	Code RolloutReasonCode `json:"code"`

	// Canary and Baseline hold the call statistics that the leader used to decide the outcome. Some
	// values may cover only recent calls rather than the whole rollout. Both fields are zero if the
	// rollout was ended by an operator or superseded by a newer version.
	Canary   RolloutStats `json:"canary,omitzero"`
	Baseline RolloutStats `json:"baseline,omitzero"`

	// SupersededBy is the newer version that ended the rollout. It is set only if Code is
	// [VerdictSuperseded].
	SupersededBy string `json:"superseded_by,omitempty"`
}

// RolloutStats holds the statistics for either the canary or the baseline during a rollout. Retries
// are not counted.
type RolloutStats struct {
	Calls        uint64 `json:"calls"`
	Successful   uint64 `json:"successful"`    // calls with a status below 400
	Failed       uint64 `json:"failed"`        // calls with a 5xx or 429 status, or with no response
	Stalled      uint64 `json:"stalled"`       // calls with no response headers within 15 s, regardless of outcome
	ClientErrors uint64 `json:"client_errors"` // calls with a 4xx status other than 429

	// Crashes is the number of times that an instance crashed or became unhealthy. Instances that
	// fail at the same time count as one crash.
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
	VerdictPassed RolloutReasonCode = "passed" // the final comparison found no regression
	VerdictManual RolloutReasonCode = "manual" // an operator promoted the canary; the history records who
)

// These codes explain why a rollout ended as [RolloutSkipped].
const (
	// VerdictAlreadyRunning means that the version was already running when automatic rollouts were
	// enabled.
	VerdictAlreadyRunning RolloutReasonCode = "already_running"

	// VerdictNoBaseline means that no baseline instance was registered.
	VerdictNoBaseline RolloutReasonCode = "no_baseline"

	// VerdictBaselineUnhealthy means that the baseline remained unhealthy throughout
	// [RolloutGracePeriod].
	VerdictBaselineUnhealthy RolloutReasonCode = "baseline_unhealthy"

	// VerdictBaselineFailing means that the baseline kept failing most of its calls for as long as
	// [RolloutGracePeriod].
	VerdictBaselineFailing RolloutReasonCode = "baseline_failing"

	// VerdictNoTraffic means that the canary and the baseline could not be compared because one of
	// them received no traffic.
	VerdictNoTraffic RolloutReasonCode = "no_traffic"
)

// These codes explain why a rollout ended as [RolloutRolledBack].
const (
	// VerdictFailures means that the canary had a higher rate of failed and stalled calls than the
	// baseline.
	VerdictFailures RolloutReasonCode = "failures"

	// VerdictClientErrors means that the canary had a higher total error rate than the baseline.
	// The total includes client errors (4xx) as well as failed and stalled calls.
	VerdictClientErrors RolloutReasonCode = "client_errors"

	// VerdictMostFailed means that most calls to the canary failed, regardless of how the baseline
	// performed.
	VerdictMostFailed RolloutReasonCode = "most_failed"

	// VerdictSlowMedian means that the canary's median latency was too high compared with the
	// baseline's.
	VerdictSlowMedian RolloutReasonCode = "slow_median"

	// VerdictSlowP90 means that the canary's p90 latency was too high compared with the baseline's.
	VerdictSlowP90 RolloutReasonCode = "slow_p90"

	// VerdictCrashes means that the canary crashed too often compared with the baseline.
	VerdictCrashes RolloutReasonCode = "crashes"

	// VerdictUnhealthy means that the canary had no healthy instances throughout
	// [RolloutGracePeriod].
	VerdictUnhealthy RolloutReasonCode = "unhealthy"

	// VerdictAborted means that an operator aborted the rollout. The history records who did so.
	VerdictAborted RolloutReasonCode = "aborted"
)

// VerdictSuperseded means that another new version started while the rollout was in progress. The
// canary is normally rolled back.
//
// The canary is accepted instead ([RolloutSkipped]) if it has already replaced most of the
// baseline. This requires both of the following:
//
//   - The rollout is past its first step.
//   - The canary's healthy instances outnumber all baseline instances, healthy or not.
const VerdictSuperseded RolloutReasonCode = "superseded"

// RolloutReasonCodes returns a new slice containing all reason codes.
func RolloutReasonCodes() []RolloutReasonCode {
	return []RolloutReasonCode{
		VerdictPassed, VerdictManual,
		VerdictAlreadyRunning, VerdictNoBaseline, VerdictBaselineUnhealthy, VerdictBaselineFailing, VerdictNoTraffic,
		VerdictFailures, VerdictClientErrors, VerdictMostFailed, VerdictSlowMedian, VerdictSlowP90, VerdictCrashes,
		VerdictUnhealthy, VerdictAborted,
		VerdictSuperseded,
	}
}
