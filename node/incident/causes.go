package incident

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/history"
)

// minBlame is the share of the failed tries from which the failures count as those of a version, or
// of some instances.
const minBlame = 0.9

// addCauses completes the records that begin an incident. It copies no text from a report unless
// the registry has it too, because such text could name a caller.
func (d *detector) addCauses(ctx context.Context, records []history.Incident, window time.Duration) {
	beginnings := map[string]*history.Incident{}
	for n, record := range records {
		if !record.Ended {
			beginnings[record.Service] = &records[n]
		}
	}
	if len(beginnings) == 0 {
		return
	}

	state := d.Machine.Catalog().State()
	anyInstance := func(_, _ string) bool { return true }
	for _, calls := range d.Calls.Calls(ctx, "", window, anyInstance).Services {
		incident := beginnings[calls.Service]
		if incident == nil {
			continue
		}
		result := mainResult(calls, state)
		incident.Result = string(result)
		if result != api.ResultNoInstance {
			incident.Version = failingVersion(calls, state)
			incident.Instances = failingInstances(calls, state)
		}
	}
}

// mainResult returns the most frequent result of the failed tries, or "" if none was reported.
func mainResult(calls api.ServiceCalls, state *catalog.State) (main api.Result) {
	// Callers also find no instance while their circuit breakers are open. The cause is then what
	// has opened them.
	hasOpenBreakers := healthyInstances(calls.Service, state) > 0 && failedAtInstances(calls.Results) > 0
	for _, result := range api.Results {
		if result == api.ResultNoInstance && hasOpenBreakers {
			continue
		}
		if result.Failed() && calls.Results[result] > calls.Results[main] {
			main = result
		}
	}
	return main
}

func healthyInstances(service string, state *catalog.State) (count int) {
	for _, version := range state.Versions(service) {
		count += version.Healthy
	}
	return count
}

func failedAtInstances(results map[api.Result]uint64) (failed float64) {
	for result, tries := range results {
		if result.Failed() && result != api.ResultNoInstance {
			failed += float64(tries)
		}
	}
	return failed
}

// failingVersion returns the version that has nearly all failed tries while another one works, or "".
func failingVersion(calls api.ServiceCalls, state *catalog.State) string {
	works := func(v api.VersionTries) bool { return !v.Failing }
	if !slices.ContainsFunc(calls.Versions, works) {
		return ""
	}
	registered := state.Versions(calls.Service)
	rollout := state.Policy(calls.Service).LatestRollout()
	for _, v := range calls.Versions {
		_, isRegistered := registered[v.Version]
		isKnown := isRegistered || rollout.IsRejected(v.Version)
		hasTheFailures := v.Failing && failedAtInstances(v.Results) >= minBlame*failedAtInstances(calls.Results)
		if isKnown && hasTheFailures {
			return v.Version
		}
	}
	return ""
}

// failingInstances returns the fewest instances that have nearly all failed tries, sorted. It returns
// nil if they are more than half of the service.
func failingInstances(calls api.ServiceCalls, state *catalog.State) (ids []string) {
	slices.SortStableFunc(calls.Instances, func(a, b api.InstanceFailures) int {
		return cmp.Compare(b.FailedTries, a.FailedTries)
	})
	unexplained := minBlame * failedAtInstances(calls.Results)
	for _, i := range calls.Instances {
		if _, err := state.Instance(calls.Service, i.ID); err == nil && unexplained > 0 {
			ids = append(ids, i.ID)
			unexplained -= float64(i.FailedTries)
		}
	}
	if len(ids) == 0 || unexplained > 0 {
		return nil
	}
	if 2*len(ids) > state.Service(calls.Service).Len() {
		return nil
	}
	slices.Sort(ids)
	return ids
}
