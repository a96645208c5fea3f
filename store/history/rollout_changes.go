package history

import (
	"fmt"

	"github.com/musterhq/muster/registry"
)

// rolloutID is the [Transition.ID] of the events of a rollout. It differs from [policyID], so that
// frequent changes of the policy can't displace the verdicts.
const rolloutID = "version rollout"

// RecordRollout adds what a rollout has done to a policy: its start, a new share, or its end. old
// can be nil. The texts are a part of the replicated state, so they must not change.
func (x *Index) RecordRollout(history History, o Origin, old, next *registry.Policy) History {
	record := func(format string, args ...any) {
		cause := Cause{Rule: RuleRollout, By: o.By, Term: o.Term}
		cause.Evidence = truncate(fmt.Sprintf(format, args...), MaxEvidenceBytes)
		t := Transition{Service: next.Service, ID: rolloutID, Index: o.Index, Time: o.ProposedAt.UnixNano()}
		x.mu.Lock()
		defer x.mu.Unlock()
		history = x.addWithinLimits(history, t, cause, o.Instances)
	}

	before := old.LatestRollout()
	r := next.Rollout
	isNew := before == nil || before.ID != r.ID
	if isNew {
		record("%s started at %g%%", r.Version, r.Share)
	}
	hasNewState := isNew || before.State != r.State
	switch {
	case hasNewState && !r.Active():
		record("%s %s: %s", r.Version, r.State.Words(), r.Reason)
	case !isNew && before.Step != r.Step:
		record("%s at %g%%, step %d of %d", r.Version, r.Share, r.Step, len(r.Plan()))
	case !isNew: // A replaced version has stopped.
		history = x.RecordPolicy(history, o, old, next)
	}
	return history
}
