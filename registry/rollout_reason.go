package registry

// RolloutReason explains the verdict of a rollout with a code and the figures behind it.
type RolloutReason struct {
	Code RolloutReasonCode `json:"code"`

	// Canary and Baseline have the figures that the leader has seen. Those that were compared can cover
	// only the last calls. They are zero if an operator or another version has ended the rollout.
	Canary   RolloutFigures `json:"canary,omitzero"`
	Baseline RolloutFigures `json:"baseline,omitzero"`

	// SupersededBy is the newer version, with [VerdictSuperseded].
	SupersededBy string `json:"superseded_by,omitempty"`
}

// RolloutFigures describes the canary or the baseline during a rollout. It counts only the first try
// of each call.
type RolloutFigures struct {
	Calls        uint64 `json:"calls"`
	Successful   uint64 `json:"successful"`    // with a status below 400
	Failed       uint64 `json:"failed"`        // with 5xx, 429 or no response
	Stalled      uint64 `json:"stalled"`       // without response headers for 15 s, whatever came afterwards
	ClientErrors uint64 `json:"client_errors"` // with another status of 4xx

	// Crashes counts how often instances have crashed or turned unhealthy. Instances that do so
	// together count once.
	Crashes uint64 `json:"crashes"`

	// The latencies leave out errors and the warm-up. They are 0 if there are no other calls.
	Median Duration `json:"median"`
	P90    Duration `json:"p90"`
}

// RolloutReasonCode identifies the rule that has ended a rollout. The codes are stored.
type RolloutReasonCode string

// The reasons for [RolloutPromoted].
const (
	VerdictPassed RolloutReasonCode = "passed" // the last comparison found no fault
	VerdictManual RolloutReasonCode = "manual" // the history says by whom
)

// The reasons for [RolloutSkipped].
const (
	VerdictAlreadyRunning    RolloutReasonCode = "already_running"    // when automatic rollouts were enabled
	VerdictNoBaseline        RolloutReasonCode = "no_baseline"        // no baseline instance was registered
	VerdictBaselineUnhealthy RolloutReasonCode = "baseline_unhealthy" // for [RolloutGracePeriod]
	VerdictBaselineFailing   RolloutReasonCode = "baseline_failing"   // most calls, for [RolloutGracePeriod]
	VerdictNoTraffic         RolloutReasonCode = "no_traffic"         // one side had no calls to compare
)

// The reasons for [RolloutRolledBack].
const (
	VerdictFailures     RolloutReasonCode = "failures"      // Failed and Stalled of both sides
	VerdictClientErrors RolloutReasonCode = "client_errors" // those, and ClientErrors
	VerdictMostFailed   RolloutReasonCode = "most_failed"   // Failed of the canary, whatever the baseline did
	VerdictSlowMedian   RolloutReasonCode = "slow_median"   // Median of both sides
	VerdictSlowP90      RolloutReasonCode = "slow_p90"      // P90 of both sides
	VerdictCrashes      RolloutReasonCode = "crashes"       // Crashes of both sides
	VerdictUnhealthy    RolloutReasonCode = "unhealthy"     // no healthy canary for [RolloutGracePeriod]
	VerdictAborted      RolloutReasonCode = "aborted"       // the history says by whom
)

// VerdictSuperseded means that another new version has started. The canary is then rolled back. But it
// is skipped if its share is not capped, and it has more healthy instances than the baseline has registered.
const VerdictSuperseded RolloutReasonCode = "superseded"

// RolloutReasonCodes returns all codes, in a new list.
func RolloutReasonCodes() []RolloutReasonCode {
	return []RolloutReasonCode{
		VerdictPassed, VerdictManual,
		VerdictAlreadyRunning, VerdictNoBaseline, VerdictBaselineUnhealthy, VerdictBaselineFailing, VerdictNoTraffic,
		VerdictFailures, VerdictClientErrors, VerdictMostFailed, VerdictSlowMedian, VerdictSlowP90, VerdictCrashes,
		VerdictUnhealthy, VerdictAborted,
		VerdictSuperseded,
	}
}
