package fsm

import (
	"fmt"
	"maps"
	"slices"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/registry"
)

// checkSplit returns an error if a client must not change the split like this.
// Both policies can be nil.
func (t *txn) checkSplit(old, next *registry.Policy) error {
	var before registry.Split
	if old != nil {
		before = old.Split
	}
	if next == nil || maps.Equal(before, next.Split) {
		return nil
	}

	if r := next.Rollout; r.Active() && !onlyStopsOthers(before, next.Split, r.Version) {
		return fmt.Errorf("%w: during the rollout of %s %s, the split can only give other versions 0; "+
			"'muster rollout %[2]s --abort' takes %[3]s back", fault.ErrConflict, next.Service, r.Version)
	}
	if next.Split.Rest() < 0 {
		return fmt.Errorf("%w: with the share that a rollout has left, the split %s has more than 100 percent",
			fault.ErrConflict, next.Split)
	}

	running := t.registry.Versions(next.Service).Running()
	endsRest := hasRest(before, running) && !hasRest(next.Split, running)
	if r := next.Rollout; r.Active() && endsRest {
		return fmt.Errorf("%w: the rollout of %s %s would have no version to compare with or to go back to; "+
			"to move the calls by hand, run 'muster rollout %[2]s --abort' first",
			fault.ErrConflict, next.Service, r.Version)
	}

	// If all running versions were at 0 before, this change is not to blame, and may prepare the fix.
	if anyHasShare(before, running) && !anyHasShare(next.Split, running) {
		return fmt.Errorf("%w: the split %s would leave every running version of %s at 0; %s",
			fault.ErrConflict, next.Split, next.Service, insteadOfAllAtZero(before, next, running))
	}
	return nil
}

// onlyStopsOthers reports whether all that changes is that versions besides the canary get 0.
func onlyStopsOthers(before, next registry.Split, canary string) bool {
	allowed := maps.Clone(before)
	for version, share := range next {
		if share == 0 && version != canary {
			allowed[version] = 0
		}
	}
	return maps.Equal(allowed, next)
}

func hasRest(split registry.Split, versions []string) bool {
	return slices.ContainsFunc(versions, func(version string) bool { return !split.Lists(version) })
}

func anyHasShare(split registry.Split, versions []string) bool {
	return slices.ContainsFunc(versions, func(version string) bool { return split.Share(version) > 0 })
}

// insteadOfAllAtZero names the command that was probably meant.
func insteadOfAllAtZero(before registry.Split, next *registry.Policy, running []string) string {
	live := running[slices.IndexFunc(running, func(version string) bool { return before.Share(version) > 0 })]
	r := next.Rollout
	switch {
	case r != nil && len(r.Replaced) > 0:
		return fmt.Sprintf("to go back to %s, run 'muster rollout %s --abort'", r.Replaced[0], next.Service)
	case len(running) == 1:
		return fmt.Sprintf("start another version first, after 'muster rollout %s VERSION --detach'", next.Service)
	}
	for _, version := range running {
		if version != live && !r.Shares().Lists(version) {
			return fmt.Sprintf("to move the calls to %s, run 'muster split %s --clear %s=0'",
				version, next.Service, live)
		}
	}
	return fmt.Sprintf("to return to a version that a rollout has left at 0, run 'muster rollout %s VERSION', "+
		"or 'muster split %[1]s --clear VERSION=100' to do it at once", next.Service)
}
