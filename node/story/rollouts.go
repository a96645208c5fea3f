package story

import (
	"fmt"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/history"
)

// rolloutEvents returns an event for the steps of each rollout, and one for each verdict.
func rolloutEvents(changes []*history.RolloutChange) (events []event) {
	var runs [][]*history.RolloutChange
	open := map[string]int{} // by service, the position of the run that has no verdict yet
	for _, r := range changes {
		if n, isOpen := open[r.Service]; isOpen && r.Stage == history.StageProceeded {
			runs[n] = append(runs[n], r)
			continue
		}
		open[r.Service] = len(runs)
		if r.Stage.IsVerdict() {
			delete(open, r.Service)
		}
		runs = append(runs, []*history.RolloutChange{r})
	}

	for _, run := range runs {
		first := run[0]
		e := singleEvent(api.KindRelease, first)
		e.version = first.Version
		if first.Stage.IsVerdict() && first.Stage != history.StagePromoted {
			e.kind = api.KindRollback
		}
		if last := run[len(run)-1]; last != first {
			duration := max(timeOf(last).Sub(e.begin), 0) // The clocks of the leaders differ.
			e.end = e.begin.Add(duration)
			e.records = asRecords(run)
			e.message = func() string { return stepsMessage(first, last) + " after " + durationWords(duration) }
		}
		events = append(events, e)
	}
	return events
}

func rolloutMessage(r *history.RolloutChange) string {
	subject := subjectOf(r.Service, r.Version)
	switch r.Stage {
	case history.StageStarted:
		return subject + " began its rollout"
	case history.StageProceeded:
		return stepsMessage(r, r)
	case history.StagePromoted:
		return subject + " promoted: " + RolloutReason(r.Version, registry.RolloutPromoted, r.Reason)
	case history.StageRolledBack:
		return subject + " rolled back: " + RolloutReason(r.Version, registry.RolloutRolledBack, r.Reason)
	default:
		return subject + " undecided: " + RolloutReason(r.Version, registry.RolloutUndecided, r.Reason)
	}
}

func stepsMessage(first, last *history.RolloutChange) string {
	verb := "continued"
	if first.Stage == history.StageStarted {
		verb = "began"
	}
	subject := subjectOf(first.Service, first.Version)
	return fmt.Sprintf("%s %s its rollout, and had %g%% of the calls", subject, verb, last.Share)
}

// RolloutReason explains why the rollout of a version has ended in a state. It returns "" before the verdict.
func RolloutReason(version string, state registry.RolloutState, r registry.RolloutReason) string {
	const slow = "it was slow: its %s latency is %s, and the rest's is %s"
	noVerdict := fmt.Sprintf("there was no verdict within --max-wait of %s", r.Period)
	canary, rest := r.Canary, r.Rest
	switch r.Code {
	case registry.VerdictPassed:
		return fmt.Sprintf("it passed all steps, with %d successful calls", canary.Successful)
	case registry.VerdictFirstVersion:
		return "no other version is registered"
	case registry.VerdictOnlyVersion:
		return "no other running version has a share"
	case registry.VerdictBaselineDown:
		if state == registry.RolloutUndecided {
			return noVerdict + "; it keeps its share, because the rest is not healthy"
		}
		return "the rest has no healthy instance, so there was nothing to compare with"
	case registry.VerdictBaselineFailing:
		if state == registry.RolloutUndecided {
			return noVerdict + "; it keeps its share, because the rest does worse"
		}
		return "the rest fails most of its calls, and this version does not"

	case registry.VerdictFailures:
		return compareFailures("failed", r, canary.Failed, rest.Failed)
	case registry.VerdictClientErrors:
		return compareFailures("got 4xx or failed", r, canary.Failed+canary.ClientErrors, rest.Failed+rest.ClientErrors)
	case registry.VerdictFailsAlone:
		return fmt.Sprintf("%d of its last %d calls got 4xx or failed, and the rest has no healthy instance",
			canary.Failed+canary.ClientErrors, canary.Calls)
	case registry.VerdictSlowMedian:
		return fmt.Sprintf(slow, "median", canary.Median, rest.Median)
	case registry.VerdictSlowP90:
		return fmt.Sprintf(slow, "p90", canary.P90, rest.P90)
	case registry.VerdictCrashes:
		return fmt.Sprintf("its instances crashed or turned unhealthy %d times, and the rest's %d",
			canary.Crashes, rest.Crashes)
	case registry.VerdictUnhealthy:
		return fmt.Sprintf("it has had no healthy instance for %s", r.Period)
	case registry.VerdictAborted:
		return "aborted on request"

	case registry.VerdictNoInstance:
		return fmt.Sprintf("no healthy instance with the metadata version=%s came within %s", version, r.Period)
	case registry.VerdictNoTraffic:
		return noVerdict + "; no traffic was reported, so route requests through the SDK or 'muster proxy'"
	case registry.VerdictTimeout:
		return fmt.Sprintf("%s, after %d successful calls", noVerdict, canary.Successful)
	case registry.VerdictTooManyVersions:
		return "a split can't list all running versions, because there are too many or one has an invalid name"
	default:
		return string(r.Code)
	}
}

func compareFailures(what string, r registry.RolloutReason, ofCanary, ofRest uint64) string {
	share := func(failed, calls uint64) string { return api.Percent(float64(failed) / float64(max(calls, 1))) }
	return fmt.Sprintf("%d of its last %d calls %s (%s), and %d of the rest's %d (%s)",
		ofCanary, r.Canary.Calls, what, share(ofCanary, r.Canary.Calls),
		ofRest, r.Rest.Calls, share(ofRest, r.Rest.Calls))
}
