package registry

import (
	"slices"
	"time"
)

// The limits of [Policy.AutoRollout]. The leader compares the two sides every 5 s, and each of the two
// steps needs a comparison.
const (
	minRolloutDuration = Duration(10 * time.Second)
	maxRolloutDuration = Duration(24 * time.Hour)
)

// ValidateVersion returns an [InvalidError] unless a version can have a rollout.
func ValidateVersion(version string) error {
	return validateText("version", version, 1, maxVersionBytes)
}

func (p *Policy) validateAutoRollout() error {
	if p.RolloutDuration() == 0 {
		return nil
	}
	return validateRange("auto_rollout", *p.AutoRollout, minRolloutDuration, maxRolloutDuration)
}

// Validate returns an [InvalidError] unless the code is known, and the other version is valid.
func (r RolloutReason) Validate() error {
	if !slices.Contains(RolloutReasonCodes(), r.Code) {
		return invalid("reason", "%.32q is unknown", r.Code)
	}
	return validateText("superseded_by", r.SupersededBy, 0, maxVersionBytes)
}
