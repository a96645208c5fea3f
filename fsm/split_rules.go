package fsm

import (
	"fmt"
	"slices"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/registry"
)

// checkSplit returns an error if a client must not change the split like this.
// Both policies can be nil.
func (t *txn) checkSplit(old, next *registry.Policy) error {
	if next == nil || len(next.Split) == 0 {
		return nil
	}
	switch {
	case next.RolloutDuration() > 0 && old.RolloutDuration() > 0:
		return fmt.Errorf("%w: cannot set a split for %s while automatic rollouts are enabled; "+
			"run '%s' first, or use '%s' to stop sending traffic to a version",
			fault.ErrConflict, next.Service, escape.Command("muster rollout disable %s", next.Service),
			escape.Command("muster rollout abort %s VERSION", next.Service))
	case next.RolloutDuration() > 0:
		return fmt.Errorf("%w: %s cannot use automatic rollouts while it has a split (%s); "+
			"stop any instances that should not receive traffic, then clear the split",
			fault.ErrConflict, next.Service, next.Split)
	}
	return t.checkSplitKeepsTraffic(old, next)
}

// checkSplitKeepsTraffic returns an error if the next split takes the traffic away from the last
// running versions that have any. The old policy can be nil.
func (t *txn) checkSplitKeepsTraffic(old, next *registry.Policy) error {
	var before registry.Split
	if old != nil {
		before = old.Split
	}
	running := t.versions(next.Service).Running()
	firstWithShare := func(split registry.Split) int {
		return slices.IndexFunc(running, func(version string) bool { return split.Share(version) > 0 })
	}
	// If all running versions were at 0 before, this change is not to blame, and may prepare the
	// fix.
	live := firstWithShare(before)
	if live < 0 || firstWithShare(next.Split) >= 0 {
		return nil
	}
	advice := "deploy an instance of another version first"
	if len(running) > 1 {
		advice = fmt.Sprintf("to send all traffic to the other versions, omit them and set the split to just %s=0",
			running[live])
	}
	return fmt.Errorf("%w: split %s would leave every running version of %s without traffic; %s",
		fault.ErrConflict, next.Split, next.Service, advice)
}
