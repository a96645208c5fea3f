package api

import "github.com/musterhq/muster/registry"

// RolloutAction is what an operator can do with a version. It is the last segment of the path.
type RolloutAction string

// The actions.
const (
	RolloutAbort   RolloutAction = "abort"   // rejects the version, also after its promotion
	RolloutPromote RolloutAction = "promote" // accepts the version, also after a rollback
	RolloutRetry   RolloutAction = "retry"   // forgets a rejected version, so that it is new again
)

// RolloutRequest is the body of POST /v1/rollouts/{service}/{action}.
type RolloutRequest struct {
	Version string `json:"version"`
}

// RolloutResponse is the response to a [RolloutRequest].
type RolloutResponse struct {
	Index uint64 `json:"index"`

	// Rollout is nil after [RolloutRetry] if the version has no healthy instance.
	Rollout *Rollout `json:"rollout,omitempty"`

	*DrainResult // nil without [ParamDrain]
}

// RolloutSummary says what has become of a version.
type RolloutSummary struct {
	Version string                `json:"version"`
	State   registry.RolloutState `json:"state"`
	Share   float64               `json:"share,omitempty"` // of the canary in percent; only while it is running
	Since   registry.Time         `json:"since"`           // when the state last changed
}

// Rollout is the response to GET /v1/rollouts/{service}.
type Rollout struct {
	Service string `json:"service"`
	RolloutSummary

	ID        uint64        `json:"id"` // the index at which the rollout started
	StartedAt registry.Time `json:"started_at"`

	// Healthy is how many healthy instances the version has now, and BaselineHealthy how many the accepted
	// versions have together.
	Healthy         int `json:"healthy"`
	BaselineHealthy int `json:"baseline_healthy"`

	// Progress is nil after the verdict.
	Progress *RolloutProgress `json:"progress,omitempty"`

	// Reason is zero before the verdict. Message describes it for people, and its wording may change.
	Reason  registry.RolloutReason `json:"reason,omitzero"`
	Message string                 `json:"message,omitempty"`

	// Warning tells people why the rollout does not advance, or why calls do not go where its state
	// suggests. It is usually empty.
	Warning string `json:"warning,omitempty"`
}

// RolloutProgress describes a running rollout. Elapsed and the figures are what the present leader has
// seen. They are zero if it does not respond.
type RolloutProgress struct {
	// Step is 1 while the share is limited by [registry.Rollout.Cap], and 2 afterwards.
	Step int `json:"step"`

	// Elapsed counts only the time in which both sides had a healthy instance. The last comparison is
	// made when it reaches Duration, or as soon afterwards as both sides have had calls.
	Elapsed  registry.Duration `json:"elapsed"`
	Duration registry.Duration `json:"duration"`

	Canary   registry.RolloutStats `json:"canary"`
	Baseline registry.RolloutStats `json:"baseline"`

	// NeedsOperator means that waiting will probably not lead to a verdict. [Rollout.Warning] says why.
	NeedsOperator bool `json:"needs_operator,omitempty"`
}
