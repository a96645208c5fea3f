package registry

import (
	"cmp"
	"iter"
	"math"
	"slices"
	"strings"
	"time"
)

// RolloutState says what has become of a version under automatic rollouts.
type RolloutState string

// The states. The last three are verdicts.
const (
	RolloutRunning    RolloutState = "running"     // the version is the canary
	RolloutPromoted   RolloutState = "promoted"    // it is accepted
	RolloutSkipped    RolloutState = "skipped"     // it is accepted without a comparison
	RolloutRolledBack RolloutState = "rolled_back" // it is rejected
)

// RolloutStates returns all states.
func RolloutStates() []RolloutState {
	return []RolloutState{RolloutRunning, RolloutPromoted, RolloutSkipped, RolloutRolledBack}
}

// Accepted reports whether a version in this state belongs to the baseline.
func (s RolloutState) Accepted() bool { return s == RolloutPromoted || s == RolloutSkipped }

// Words returns the state for people, such as "rolled back".
func (s RolloutState) Words() string { return strings.ReplaceAll(string(s), "_", " ") }

const (
	// DefaultRolloutDuration is the value that 'muster rollout enable' gives [Policy.AutoRollout].
	DefaultRolloutDuration = 4 * time.Minute

	// FirstStepCap is the highest share of a canary in the first step of its rollout, in percent.
	FirstStepCap = 5

	// RolloutGracePeriod is how long the canary or the baseline can be down before that ends a rollout.
	RolloutGracePeriod = 30 * time.Second

	allCalls = 100 // in percent
)

// Rollout is the record of one version of a service with automatic rollouts.
type Rollout struct {
	Version string       `json:"version"`
	State   RolloutState `json:"state"`

	// Cap limits the share of the canary in the first step, in percent. It is 0 afterwards.
	Cap float64 `json:"cap,omitempty"`

	// Only the nodes have the details. Watchers of the service do not need them.
	RolloutDetails `json:"-"`
}

// RolloutDetails has the parts of a [Rollout] that do not affect load balancing.
type RolloutDetails struct {
	ID        uint64        `json:"id"` // the index at which the rollout started
	StartedAt Time          `json:"started_at"`
	Since     Time          `json:"since"`           // when the state last changed
	Reason    RolloutReason `json:"reason,omitzero"` // for the verdict
}

// Share returns the canary's share of the calls in percent, in steps of 0.01. The arguments are the
// total weights of the healthy instances on each side. The result is the canary's fair share, which
// is its part of the weight, limited by Cap. Without a baseline, the canary gets all calls.
func (r *Rollout) Share(canaryWeight, baselineWeight int) float64 {
	switch {
	case canaryWeight == 0:
		return 0
	case baselineWeight == 0:
		return allCalls
	}
	hundredths := math.Floor(100 * allCalls * float64(canaryWeight) / float64(canaryWeight+baselineWeight))
	return min(hundredths/100, cmp.Or(r.Cap, allCalls))
}

// Rollouts has one record for each version that a service remembers, in the order in which their
// rollouts started. Only the last one can be running. A version without a record is new.
type Rollouts []Rollout

// Find returns the record of a version, or nil. The result points into the list.
func (rs Rollouts) Find(version string) *Rollout {
	for n := range slices.Backward(rs) {
		if rs[n].Version == version {
			return &rs[n]
		}
	}
	return nil
}

// Latest returns the rollout that started last, or nil. The result points into the list.
func (rs Rollouts) Latest() *Rollout {
	if len(rs) == 0 {
		return nil
	}
	return &rs[len(rs)-1]
}

// Running returns the rollout that has not ended, or nil. The result points into the list.
func (rs Rollouts) Running() *Rollout {
	if r := rs.Latest(); r != nil && r.State == RolloutRunning {
		return r
	}
	return nil
}

// IsCanary reports whether the rollout of a version is running.
func (rs Rollouts) IsCanary(version string) bool {
	r := rs.Running()
	return r != nil && r.Version == version
}

// IsRejected reports whether a version was rolled back.
func (rs Rollouts) IsRejected(version string) bool {
	r := rs.Find(version)
	return r != nil && r.State == RolloutRolledBack
}

// InBaseline reports whether a version is accepted. Instances without a version always belong to the
// baseline, and so do those whose version [ValidateVersion] refuses.
func (rs Rollouts) InBaseline(version string) bool {
	if r := rs.Find(version); r != nil {
		return r.State.Accepted()
	}
	return ValidateVersion(version) != nil
}

// Split returns the shares that the rollouts give to the versions of a caller's healthy instances.
// It lists the canary and the rejected versions, and leaves the rest to the baseline. It is empty if
// all instances belong to the baseline.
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
