package history

import (
	"strings"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
)

// RolloutChange is the record of a rollout that has started, or of a verdict on a version.
type RolloutChange struct {
	Header
	Version string
	Stage   Stage
	Reason  registry.RolloutReason // only with a verdict, or for a canary that was stopped
}

// Stage is what has happened to a version. The numbers are part of the replicated state.
type Stage uint8

// The stages. The last three are verdicts.
const (
	StageStarted Stage = iota + 1
	StageRetried       // the version is new again: an operator has retried it, or it was stopped
	StagePromoted
	StageSkipped
	StageRolledBack

	NumStages // one more than the highest stage
)

// String returns the code of the stage in the API.
func (s Stage) String() string {
	return [NumStages]string{"", "started", "retried", "promoted", "skipped", "rolled_back"}[s]
}

// IsVerdict reports whether the stage ends its rollout.
func (s Stage) IsVerdict() bool { return s >= StagePromoted }

var stageOfState = map[registry.RolloutState]Stage{
	"":                         StageRetried,
	registry.RolloutRunning:    StageStarted,
	registry.RolloutPromoted:   StagePromoted,
	registry.RolloutSkipped:    StageSkipped,
	registry.RolloutRolledBack: StageRolledBack,
}

// RecordRollout adds the new state of a version. An empty state means that the version is new
// again.
func (x *Index) RecordRollout(history History, o Origin, service string, r registry.Rollout) History {
	return x.record(history, o, &RolloutChange{
		Header:  o.header(strings.Clone(service)),
		Version: strings.Clone(r.Version),
		Stage:   stageOfState[r.State],
		Reason:  r.Reason,
	})
}

func (*RolloutChange) budget() budget     { return budgetRollouts }
func (r *RolloutChange) isComplete() bool { return r.Stage != 0 }

func (r *RolloutChange) size() int {
	return rolloutChangeBytes + len(r.Version) + len(r.Reason.Code) + len(r.Reason.SupersededBy)
}

func (r *RolloutChange) fields(c *codec.Coder) {
	codec.String(c, 1, "version", &r.Version)
	codec.Enum(c, 2, "stage", &r.Stage, NumStages)
	codec.RolloutReason(c, 3, "reason", &r.Reason)
}
