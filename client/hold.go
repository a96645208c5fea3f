package client

import (
	"fmt"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

// HoldError says that an instance is not ready because its version is the canary or rejected.
// See [Registration.AwaitReady].
type HoldError struct {
	Service string
	Version string
	State   registry.RolloutState // [registry.RolloutRunning] or [registry.RolloutRolledBack]

	// Pending reports whether the hold is expected to end without an operator, so that a supervisor should
	// keep waiting. That is so for the canary, and for a rejected version without a healthy baseline.
	Pending bool

	// Elapsed is how much of the rollout's Duration has passed. Both are 0 for a rejected version.
	Elapsed, Duration time.Duration

	detail string
}

// Error describes the hold. It leaves out the progress, so the text changes only when the situation does.
func (e *HoldError) Error() string {
	text := fmt.Sprintf("%s %s is the canary, and waits for its verdict", e.Service, e.Version)
	if e.State == registry.RolloutRolledBack {
		text = fmt.Sprintf("%s %s is rejected", e.Service, e.Version)
	}
	if e.detail == "" {
		return text
	}
	return text + ": " + e.detail
}

// hold decides whether the rollouts of a service hold one instance. It changes only with evidence from
// the registry.
type hold struct {
	reason     *HoldError // nil unless the instance is held
	isRuledOut bool       // the last read has shown that no verdict has to be awaited
	wasHeld    bool

	// noBaselineSince is zero unless the version is rejected, and the baseline has no healthy instance.
	noBaselineSince time.Time
}

func (h *hold) update(facts readinessFacts) {
	r := facts.rollout
	lacksBaseline := r != nil && r.State == registry.RolloutRolledBack && r.BaselineHealthy == 0
	if !lacksBaseline {
		h.noBaselineSince = time.Time{}
	} else if h.noBaselineSince.IsZero() {
		h.noBaselineSince = time.Now()
	}

	startsInMaintenance := !h.wasHeld && facts.instance != nil && facts.instance.Maintenance.Enabled
	isAccepted := r != nil && r.State.Accepted()
	isLastResort := lacksBaseline && time.Since(h.noBaselineSince) >= registry.RolloutGracePeriod
	h.isRuledOut = !facts.hasRollouts || startsInMaintenance || isAccepted || isLastResort

	h.reason = nil
	if r != nil && !h.isRuledOut {
		h.reason = newHoldError(r)
		h.wasHeld = true
	}
}

// withoutRegistry records that a read has failed, and returns the hold that therefore continues, or nil.
func (h *hold) withoutRegistry() *HoldError {
	h.noBaselineSince = time.Time{} // The baseline may be healthy again.
	if h.reason == nil {
		return nil
	}
	held := *h.reason
	held.detail = "the rollout can't be read from the registry, so the hold continues"
	return &held
}

func newHoldError(r *api.Rollout) *HoldError {
	e := &HoldError{Service: r.Service, Version: r.Version, State: r.State}
	switch {
	case r.Progress != nil:
		e.Pending = true
		e.Elapsed = time.Duration(r.Progress.Elapsed)
		e.Duration = time.Duration(r.Progress.Duration)
		e.detail = r.Warning
	case r.BaselineHealthy == 0:
		e.Pending = true
		e.detail = fmt.Sprintf("%s; no accepted version is healthy, so the hold ends within %s",
			r.Message, registry.RolloutGracePeriod)
	default:
		e.detail = r.Message
	}
	return e
}
