package registry

import (
	"cmp"
	"iter"
	"math"
	"slices"
	"time"
)

// RolloutState is the state of a version's automatic rollout.
type RolloutState string

// These are the rollout states. Every state except RolloutRunning is final.
const (
	RolloutRunning    RolloutState = "running"     // the version is the current canary
	RolloutPromoted   RolloutState = "promoted"    // the version was accepted
	RolloutSkipped    RolloutState = "skipped"     // the version was accepted without canary analysis
	RolloutRolledBack RolloutState = "rolled_back" // the version was rejected
)

// RolloutStates returns all rollout states.
func RolloutStates() []RolloutState {
	return []RolloutState{RolloutRunning, RolloutPromoted, RolloutSkipped, RolloutRolledBack}
}

// Accepted reports whether a version in this state belongs to the baseline.
func (s RolloutState) Accepted() bool { return s == RolloutPromoted || s == RolloutSkipped }

const (
	// DefaultRolloutDuration is the default duration of a rollout. 'muster rollout enable' stores
	// it in [Policy.AutoRollout] if no duration is given.
	DefaultRolloutDuration = 4 * time.Minute

	// RolloutGracePeriod is how long a rollout tolerates an outage of either the canary or the
	// baseline. A longer outage can end the rollout early.
	RolloutGracePeriod = 30 * time.Second

	fullShare = 100 // in percent
)

// Rollout records the automatic rollout of one version of a service.
type Rollout struct {
	Version string       `json:"version"`
	State   RolloutState `json:"state"`

	// Cap is the maximum percentage of traffic that the canary may receive. Zero means no limit.
	// Cap is set only during the first step of the rollout.
	Cap float64 `json:"cap,omitempty"`

	// RolloutDetails is populated only on the nodes. It is not sent to watchers of the service,
	// which do not need it.
	RolloutDetails `json:"-"`
}

// RolloutDetails holds the informational fields of a [Rollout], which do not affect load balancing.
type RolloutDetails struct {
	ID        uint64        `json:"id"` // the log index at which the rollout started
	StartedAt Time          `json:"started_at"`
	Since     Time          `json:"since"`           // when the state last changed
	Reason    RolloutReason `json:"reason,omitzero"` // why the rollout ended
}

// Share returns the percentage of traffic that the canary should receive, rounded down to two
// decimal places. The arguments are the total weight of the healthy canary instances and the total
// weight of the healthy baseline instances.
//
// The result is the canary's percentage of the combined weight, up to Cap. If only the canary has
// healthy instances, the result is 100 regardless of Cap.
func (r *Rollout) Share(canaryWeight, baselineWeight int) float64 {
	switch {
	case canaryWeight == 0:
		return 0
	case baselineWeight == 0:
		return fullShare
	}
	hundredths := math.Floor(100 * fullShare * float64(canaryWeight) / float64(canaryWeight+baselineWeight))
	return min(hundredths/100, cmp.Or(r.Cap, fullShare))
}

// Rollouts lists the rollouts of a service, oldest first, with one entry per version. Only the last
// entry can still be in progress. A version that is not in the list is considered new.
type Rollouts []Rollout

// Find returns the record for version, or nil if there is none. The returned pointer refers to an
// element of rs.
func (rs Rollouts) Find(version string) *Rollout {
	for n := range slices.Backward(rs) {
		if rs[n].Version == version {
			return &rs[n]
		}
	}
	return nil
}

// Latest returns the most recently started rollout, or nil if rs is empty. The returned pointer
// refers to an element of rs.
func (rs Rollouts) Latest() *Rollout {
	if len(rs) == 0 {
		return nil
	}
	return &rs[len(rs)-1]
}

// Running returns the rollout in progress, or nil if there is none. The returned pointer refers to
// an element of rs.
func (rs Rollouts) Running() *Rollout {
	if r := rs.Latest(); r != nil && r.State == RolloutRunning {
		return r
	}
	return nil
}

// IsCanary reports whether version is currently being rolled out.
func (rs Rollouts) IsCanary(version string) bool {
	r := rs.Running()
	return r != nil && r.Version == version
}

// IsRejected reports whether version was rolled back.
func (rs Rollouts) IsRejected(version string) bool {
	r := rs.Find(version)
	return r != nil && r.State == RolloutRolledBack
}

// InBaseline reports whether version has been accepted into the baseline. It also returns true for
// a version that cannot be rolled out (see [ValidateVersion]), such as the empty one of an instance
// that has no version. However, Muster treats an instance as rejected if its metadata contains such
// a version.
func (rs Rollouts) InBaseline(version string) bool {
	if r := rs.Find(version); r != nil {
		return r.State.Accepted()
	}
	return ValidateVersion(version) != nil
}

// Split computes how to divide traffic between the versions of the given healthy instances. The
// result maps the canary version to its percentage of traffic, and each rejected version to 0. All
// other versions are omitted and share the remaining traffic. If no instance runs the canary or a
// rejected version, the result is empty.
func (rs Rollouts) Split(healthy iter.Seq[*Instance]) Split {
	if len(rs) == 0 {
		return nil
	}
	split := Split{}
	var canaryWeight, baselineWeight int
	for i := range healthy {
		switch version := i.Version(); {
		case rs.IsCanary(version):
			canaryWeight += cmp.Or(i.Weight, DefaultWeight)
		case rs.IsRejected(version):
			split[version] = 0
		default:
			baselineWeight += cmp.Or(i.Weight, DefaultWeight)
		}
	}
	if canaryWeight > 0 {
		canary := rs.Running()
		split[canary.Version] = canary.Share(canaryWeight, baselineWeight)
	}
	return split
}
