package history

import (
	"strings"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
)

// RolloutChange is the record of a rollout that has started, reached its next step, or ended.
type RolloutChange struct {
	Header
	Version string
	Stage   Stage
	Share   float64                // of the version afterwards, in percent
	Reason  registry.RolloutReason // only with a verdict
}

// Stage is what a rollout has done. The numbers are part of the replicated state.
type Stage uint8

// The stages. The last three are verdicts.
const (
	StageStarted Stage = iota + 1
	StageProceeded
	StagePromoted
	StageRolledBack
	StageUndecided

	NumStages // one more than the highest stage
)

// String returns the code of the stage in the API.
func (s Stage) String() string {
	return [NumStages]string{"", "started", "proceeded", "promoted", "rolled_back", "undecided"}[s]
}

// IsVerdict reports whether the stage ends its rollout.
func (s Stage) IsVerdict() bool { return s >= StagePromoted }

var verdictStages = map[registry.RolloutState]Stage{
	registry.RolloutPromoted:   StagePromoted,
	registry.RolloutRolledBack: StageRolledBack,
	registry.RolloutUndecided:  StageUndecided,
}

// RecordRollout adds what a rollout has done to a policy: its start, a new share, or its end. old
// can be nil. It records nothing if a replaced version has only lost its share of 0, because the
// history already has the stop of that version.
func (x *Index) RecordRollout(history History, o Origin, old, next *registry.Policy) History {
	r := next.Rollout
	record := func(stage Stage) {
		change := &RolloutChange{
			Header:  o.header(strings.Clone(next.Service)),
			Version: strings.Clone(r.Version),
			Stage:   stage,
			Share:   r.Share,
		}
		if stage.IsVerdict() {
			change.Reason = r.Reason
		}
		history = x.record(history, o, change)
	}

	before := old.LatestRollout()
	isNew := before == nil || before.ID != r.ID
	if isNew {
		record(StageStarted)
	}
	hasNewState := isNew || before.State != r.State
	switch {
	case hasNewState && !r.Active():
		record(verdictStages[r.State])
	case !isNew && before.Step != r.Step:
		record(StageProceeded)
	}
	return history
}

func (*RolloutChange) budget() budget     { return budgetRollouts }
func (r *RolloutChange) isComplete() bool { return r.Stage != 0 }
func (r *RolloutChange) size() int        { return rolloutChangeBytes + len(r.Version) + len(r.Reason.Code) }

func (r *RolloutChange) fields(c *codec.Coder) {
	codec.String(c, 1, "version", &r.Version)
	codec.Enum(c, 2, "stage", &r.Stage, NumStages)
	codec.Percent(c, 3, "share", &r.Share)
	codec.RolloutReason(c, 4, "reason", &r.Reason)
}
