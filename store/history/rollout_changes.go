package history

import (
	"fmt"

	"github.com/musterhq/muster/registry"
)

// rolloutID is the [Transition.ID] of the stages of a rollout.
const rolloutID = "version rollout"

// Stage is what a rollout has done. The numbers are part of the replicated state.
type Stage uint8

// The stages. The evidence of the first two is the share of the version, such as "25%". The evidence
// of the others is the reason for the verdict.
const (
	StageStarted Stage = iota + 1
	StageProceeded
	StagePromoted
	StageRolledBack
	StageUndecided

	numStages
)

var verdictStages = map[registry.RolloutState]Stage{
	registry.RolloutPromoted:   StagePromoted,
	registry.RolloutRolledBack: StageRolledBack,
	registry.RolloutUndecided:  StageUndecided,
}

// RecordRollout adds what a rollout has done to a policy: its start, a new share, or its end. old
// can be nil. It records nothing if a replaced version has only lost its share of 0, because the
// history already has the stop of that version.
func (x *Index) RecordRollout(history History, o Origin, old, next *registry.Policy) History {
	x.mu.Lock()
	defer x.mu.Unlock()
	r := next.Rollout
	record := func(stage Stage, evidence string) {
		cause := Cause{Rule: RuleRollout, Stage: stage, By: o.By, Term: o.Term}
		cause.Evidence = truncate(evidence, MaxEvidenceBytes)
		t := Transition{
			Service: next.Service,
			ID:      rolloutID,
			Version: r.Version,
			Index:   o.Index,
			Time:    o.ProposedAt.UnixNano(),
		}
		history = x.addWithinLimits(history, t, cause, o.Instances)
	}

	share := fmt.Sprintf("%g%%", r.Share)
	before := old.LatestRollout()
	isNew := before == nil || before.ID != r.ID
	if isNew {
		record(StageStarted, share)
	}
	hasNewState := isNew || before.State != r.State
	switch {
	case hasNewState && !r.Active():
		record(verdictStages[r.State], r.Reason)
	case !isNew && before.Step != r.Step:
		record(StageProceeded, share)
	}
	return history
}
