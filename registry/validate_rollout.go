package registry

import (
	"slices"
	"time"
)

// Limits of a rollout.
const (
	maxSteps       = 20
	maxMinCalls    = 1_000_000_000
	maxRolloutTime = Duration(7 * 24 * time.Hour)
)

// ValidateVersion returns an [InvalidError] unless a [Split] can list the version.
func ValidateVersion(version string) error {
	return validateText("version", version, 0, maxVersionBytes)
}

// Validate returns an [InvalidError] for the first invalid setting.
// Call [RolloutSettings.WithDefaults] first.
func (s RolloutSettings) Validate() error {
	if err := validateCount("steps", len(s.Steps), maxSteps); err != nil {
		return err
	}
	previous := 0.0
	for _, share := range s.Steps {
		if !validShare(share) || share <= previous {
			return invalid("steps", "must be rising shares above 0 and up to 100, such as 5, 25, 50; not %v", s.Steps)
		}
		previous = share
	}
	if len(s.Steps) == 0 || s.Steps[0] == allCalls {
		return invalid("steps", "need a share below 100, so that there is a rest to compare with; "+
			"'muster split' moves all calls at once")
	}
	if err := validateRange("step_time", s.StepTime, Duration(time.Millisecond), maxRolloutTime); err != nil {
		return err
	}
	if err := validateRange("min_calls", s.MinCalls, 1, maxMinCalls); err != nil {
		return err
	}
	return validateRange("max_wait", s.MaxWait, Duration(time.Millisecond), maxRolloutTime)
}

// Validate returns an [InvalidError] if a leader could not continue a stored rollout.
func (r *Rollout) Validate() error {
	if !slices.Contains(RolloutStates(), r.State) {
		return invalid("state", "%.32q is unknown", r.State)
	}
	if !validShare(r.Share) {
		return invalid("share", "must be 0 to 100 percent, not %g", r.Share)
	}
	for _, version := range slices.Concat([]string{r.Version}, r.Replaced, r.ReplacedEarlier, r.Rejected) {
		if err := ValidateVersion(version); err != nil {
			return err
		}
	}
	if err := r.RolloutSettings.Validate(); err != nil {
		return err
	}
	if err := r.Reason.Validate(); err != nil {
		return err
	}
	firstStep := 0
	if r.State == RolloutRunning {
		firstStep = 1
	}
	return validateRange("step", r.Step, firstStep, len(r.Plan()))
}

// Validate returns an [InvalidError] unless the code is known or empty.
func (r RolloutReason) Validate() error {
	if r.Code != "" && !slices.Contains(RolloutReasonCodes(), r.Code) {
		return invalid("reason", "%.32q is unknown", r.Code)
	}
	return nil
}
