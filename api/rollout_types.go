package api

import "github.com/musterhq/muster/registry"

// RolloutRequest is the body of PUT /v1/rollouts/{service}.
type RolloutRequest struct {
	Version string `json:"version"`
	registry.RolloutSettings
}

// RolloutSummary says what has become of the latest rollout of a service.
// The fields are those of [registry.Rollout].
type RolloutSummary struct {
	Version string                `json:"version"`
	State   registry.RolloutState `json:"state"`
	Share   float64               `json:"share"`
	Since   registry.Time         `json:"since"`
}

// Rollout is the response to all methods of /v1/rollouts/{service}.
type Rollout struct {
	Service string `json:"service"`
	RolloutSummary
	registry.RolloutDetails

	Plan     []float64 `json:"plan"`               // the shares of all steps
	Replaced []string  `json:"replaced,omitempty"` // see [registry.Rollout.Replaced]

	// Message describes the reason for people, and is empty before the verdict. Its wording may change.
	Message string `json:"message,omitempty"`

	// WaitingFor says what keeps an active rollout in its step. Warning says what its owner should
	// do something about. Both are for people, and can be empty.
	WaitingFor string `json:"waiting_for,omitempty"`
	Warning    string `json:"warning,omitempty"`

	*DrainResult // nil without [ParamDrain]
}
