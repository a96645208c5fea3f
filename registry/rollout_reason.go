package registry

// RolloutReason explains the verdict of a rollout with a code and the figures behind it.
type RolloutReason struct {
	Code RolloutReasonCode `json:"code"`

	// Canary and Rest have the figures that were compared. They can cover only the last calls. The
	// comment of each code names those that matter.
	Canary RolloutFigures `json:"canary,omitzero"`
	Rest   RolloutFigures `json:"rest,omitzero"`

	// Period is the time limit that was reached, or 0.
	Period Duration `json:"period,omitempty"`
}

// RolloutReasonCode identifies the rule that has ended a rollout. The codes are stored.
type RolloutReasonCode string

// The reasons for a promotion.
const (
	VerdictPassed          RolloutReasonCode = "passed"           // it has passed all steps; Canary.Successful
	VerdictFirstVersion    RolloutReasonCode = "first_version"    // no other version is registered
	VerdictOnlyVersion     RolloutReasonCode = "only_version"     // no other running version has a share
	VerdictBaselineFailing RolloutReasonCode = "baseline_failing" // the rest fails more; also when undecided
	VerdictBaselineDown    RolloutReasonCode = "baseline_down"    // the rest is not healthy; also when undecided
)

// The reasons for a rollback.
const (
	VerdictFailures     RolloutReasonCode = "failures"      // Calls and Failed of both groups
	VerdictClientErrors RolloutReasonCode = "client_errors" // Calls, Failed and ClientErrors of both groups
	VerdictSlowMedian   RolloutReasonCode = "slow_median"   // Median of both groups
	VerdictSlowP90      RolloutReasonCode = "slow_p90"      // P90 of both groups
	VerdictCrashes      RolloutReasonCode = "crashes"       // Crashes of both groups
	VerdictUnhealthy    RolloutReasonCode = "unhealthy"     // the canary had no healthy instance for Period
	VerdictFailsAlone   RolloutReasonCode = "fails_alone"   // like VerdictClientErrors, while the rest is down
	VerdictAborted      RolloutReasonCode = "aborted"       // the history says by whom
)

// The reasons for which a rollout ends undecided.
const (
	VerdictNoInstance      RolloutReasonCode = "no_instance"       // no instance became healthy within Period
	VerdictNoTraffic       RolloutReasonCode = "no_traffic"        // no call was reported within Period
	VerdictTimeout         RolloutReasonCode = "timeout"           // Period has passed; Canary.Successful
	VerdictTooManyVersions RolloutReasonCode = "too_many_versions" // a split can't list all running versions
)

// RolloutReasonCodes returns all codes, in a new list.
func RolloutReasonCodes() []RolloutReasonCode {
	return []RolloutReasonCode{
		VerdictPassed, VerdictFirstVersion, VerdictOnlyVersion, VerdictBaselineFailing, VerdictBaselineDown,
		VerdictFailures, VerdictClientErrors, VerdictSlowMedian, VerdictSlowP90, VerdictCrashes, VerdictUnhealthy,
		VerdictFailsAlone, VerdictAborted,
		VerdictNoInstance, VerdictNoTraffic, VerdictTimeout, VerdictTooManyVersions,
	}
}
