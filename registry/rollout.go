package registry

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// RolloutState says how far a rollout has come.
type RolloutState string

// The states. The last three are verdicts.
const (
	RolloutWaiting    RolloutState = "waiting" // for a healthy instance of the version
	RolloutRunning    RolloutState = "running"
	RolloutPromoted   RolloutState = "promoted"
	RolloutRolledBack RolloutState = "rolled_back"
	RolloutUndecided  RolloutState = "undecided" // the time has run out
)

// RolloutStates returns all states.
func RolloutStates() []RolloutState {
	return []RolloutState{RolloutWaiting, RolloutRunning, RolloutPromoted, RolloutRolledBack, RolloutUndecided}
}

// Active reports whether a rollout in this state has not ended yet.
func (s RolloutState) Active() bool { return s == RolloutWaiting || s == RolloutRunning }

// Words returns the state for people, such as "rolled back".
func (s RolloutState) Words() string { return strings.ReplaceAll(string(s), "_", " ") }

// Rollout is the latest rollout of a service, together with what earlier ones have left. It is a
// part of the [Policy], and determines some shares of the split; see [Rollout.Shares].
type Rollout struct {
	Version string       `json:"version"`
	State   RolloutState `json:"state"`
	Share   float64      `json:"share"` // that the rollout has given the version, in percent
	Since   Time         `json:"since"` // when the state or the step last changed

	// Replaced has the versions whose calls went to Version at its promotion, and ReplacedEarlier
	// those of earlier promotions. A version leaves these lists with its last running instance.
	Replaced        []string `json:"replaced,omitempty"`
	ReplacedEarlier []string `json:"replaced_earlier,omitempty"`

	// Rejected has the versions that were rolled back or undecided, the oldest first.
	Rejected []string `json:"rejected,omitempty"`

	// Only the nodes have the details. Watchers of the service do not need them.
	RolloutDetails `json:"-"`
}

// RolloutDetails has the settings and the findings of a [Rollout].
type RolloutDetails struct {
	ID uint64 `json:"id"` // the index at which it was started
	RolloutSettings

	StartedAt Time `json:"started_at"`

	Step   int           `json:"step"`            // in [RolloutSettings.Plan], from 1; 0 before the first one
	Reason RolloutReason `json:"reason,omitzero"` // for the verdict

	// Canary describes the version, and Rest the versions that it is meant to replace.
	Canary RolloutFigures `json:"canary"`
	Rest   RolloutFigures `json:"rest"`

	// The rollout before this one. A client that waits for that one may see this one first.
	PreviousID    uint64       `json:"previous_id,omitempty"`
	PreviousState RolloutState `json:"previous_state,omitempty"`
}

// RolloutFigures describes a group of instances over a whole rollout. It counts only the first try
// of each call.
type RolloutFigures struct {
	Calls        uint64 `json:"calls"`
	Successful   uint64 `json:"successful"`    // with a status below 400
	Failed       uint64 `json:"failed"`        // with 5xx, 429 or no response
	ClientErrors uint64 `json:"client_errors"` // with another status of 4xx

	// Crashes counts how often instances have crashed or turned unhealthy. Instances that do so
	// together count once.
	Crashes uint64 `json:"crashes"`

	// The latencies are those of the latest step with successful calls, or 0.
	Median Duration `json:"median"`
	P90    Duration `json:"p90"`
}

// RolloutSettings says how fast a rollout proceeds.
type RolloutSettings struct {
	Steps    []float64 `json:"steps,omitempty"`     // rising shares in percent
	StepTime Duration  `json:"step_time,omitempty"` // the shortest time of a step
	MinCalls int       `json:"min_calls,omitempty"` // successful calls; see [MaxUnprovenShare]
	MaxWait  Duration  `json:"max_wait,omitempty"`  // for the whole rollout
}

// Shares in percent.
const (
	// MaxUnprovenShare is the highest share of a version that has not had
	// [RolloutSettings.MinCalls] successful calls. It does not apply if the rest has no healthy
	// instance or fails most of its calls, because the version may be the fix.
	MaxUnprovenShare = 50

	// LastStepShare shows whether a version can carry the load, and leaves a rest to compare with.
	LastStepShare = 90

	allCalls = 100
)

// WithDefaults returns the settings with the defaults in place of zero values.
func (s RolloutSettings) WithDefaults() RolloutSettings {
	defaults := RolloutSettings{
		Steps:    []float64{5, 25, 50},
		StepTime: Duration(time.Minute),
		MinCalls: 200,
		MaxWait:  Duration(2 * time.Hour),
	}
	if len(s.Steps) == 0 {
		s.Steps = defaults.Steps
	}
	s.StepTime = cmp.Or(s.StepTime, defaults.StepTime)
	s.MinCalls = cmp.Or(s.MinCalls, defaults.MinCalls)
	s.MaxWait = cmp.Or(s.MaxWait, defaults.MaxWait)
	return s
}

// Plan returns the shares of all steps, for valid settings. It begins with at most
// [MaxUnprovenShare], and ends with at least [LastStepShare]. A step of 100 is left out, because
// that is the promotion.
func (s RolloutSettings) Plan() []float64 {
	plan := slices.DeleteFunc(slices.Clone(s.Steps), func(share float64) bool { return share == allCalls })
	if plan[0] > MaxUnprovenShare {
		plan = slices.Insert(plan, 0, MaxUnprovenShare)
	}
	if plan[len(plan)-1] < LastStepShare {
		plan = append(plan, LastStepShare)
	}
	return plan
}

// Active reports whether there is a rollout that has not ended. r can be nil.
func (r *Rollout) Active() bool { return r != nil && r.State.Active() }

// IsCanary reports whether a version has its share from the rollout, and is neither promoted nor
// rejected. An undecided version remains a canary if it has kept its share. r can be nil.
func (r *Rollout) IsCanary(version string) bool {
	if r == nil || r.Version != version {
		return false
	}
	keptShare := r.State == RolloutUndecided && r.Share > 0
	return r.Active() || keptShare
}

// IsRejected reports whether a version is one of [Rollout.Rejected]. r can be nil.
func (r *Rollout) IsRejected(version string) bool {
	return r != nil && slices.Contains(r.Rejected, version)
}

// IsReplaced reports whether a promotion keeps a version at 0. r can be nil.
func (r *Rollout) IsReplaced(version string) bool {
	if r == nil {
		return false
	}
	return slices.Contains(r.Replaced, version) || slices.Contains(r.ReplacedEarlier, version)
}

// Shares returns the part of the split that rollouts determine. A promoted version is not listed,
// so it shares the rest with any version that starts later. r can be nil.
func (r *Rollout) Shares() Split {
	if r == nil {
		return nil
	}
	shares := Split{}
	for _, version := range slices.Concat(r.Replaced, r.ReplacedEarlier, r.Rejected) {
		shares[version] = 0
	}
	if r.IsCanary(r.Version) {
		shares[r.Version] = r.Share
	}
	return shares
}

// Forget removes a version from [Rollout.Shares], unless its rollout is active.
func (r *Rollout) Forget(version string) {
	matches := func(v string) bool { return v == version }
	r.Replaced = slices.DeleteFunc(r.Replaced, matches)
	r.ReplacedEarlier = slices.DeleteFunc(r.ReplacedEarlier, matches)
	r.Rejected = slices.DeleteFunc(r.Rejected, matches)
	if r.IsCanary(version) && !r.Active() {
		r.Share = 0
	}
}

// Clone returns a copy that shares no memory with r, which can be nil.
func (r *Rollout) Clone() *Rollout {
	if r == nil {
		return nil
	}
	c := *r
	c.Replaced = slices.Clone(r.Replaced)
	c.ReplacedEarlier = slices.Clone(r.ReplacedEarlier)
	c.Rejected = slices.Clone(r.Rejected)
	c.Steps = slices.Clone(r.Steps)
	return &c
}
