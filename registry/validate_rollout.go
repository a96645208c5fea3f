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

// ValidateVersion returns an [InvalidError] if version cannot be used in a rollout because it is
// empty, too long or not printable.
func ValidateVersion(version string) error {
	return validateText("version", version, 1, maxVersionBytes)
}

func (p *Policy) validateAutoRollout() error {
	if p.RolloutDuration() == 0 {
		return nil
	}
	return validateRange("auto_rollout", *p.AutoRollout, minRolloutDuration, maxRolloutDuration)
}

// Validate returns an [InvalidError] if Code is unknown or SupersededBy is not a valid version. An
// empty SupersededBy is allowed.
func (r RolloutReason) Validate() error {
	if !slices.Contains(RolloutReasonCodes(), r.Code) {
		return invalid("reason", "unknown reason code %.32q", r.Code)
	}
	return validateText("superseded_by", r.SupersededBy, 0, maxVersionBytes)
}
