package incident

import (
	"context"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/history"
)

// addCauses completes the records that begin an incident. It copies no text from a report unless
// the registry has it too, because such text could name a caller.
func (d *Detector) addCauses(ctx context.Context, records []history.Incident, window time.Duration) {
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
	anyInstance := func(_, _ string, _ time.Time) bool { return true }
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
	hasOpenBreakers := healthyInstances(calls.Service, state) > 0 && hasFailedAtInstances(calls)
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

func hasFailedAtInstances(calls api.ServiceCalls) bool {
	return slices.ContainsFunc(api.Results, func(result api.Result) bool {
		failedAtInstance := result.Failed() && result != api.ResultNoInstance
		return failedAtInstance && calls.Results[result] > 0
	})
}

// failingVersion returns the version that is an outlier, or "" if the registry does not know it.
func failingVersion(calls api.ServiceCalls, state *catalog.State) string {
	version := calls.OutlierVersion()
	_, isRegistered := state.Versions(calls.Service)[version]
	if isRegistered || state.Policy(calls.Service).RolloutRecords().IsRejected(version) {
		return version
	}
	return ""
}

// failingInstances returns the sorted IDs of the instances that are outliers. It returns nil if one
// of them is not registered, or if they are more than half of the service.
func failingInstances(calls api.ServiceCalls, state *catalog.State) (ids []string) {
	for _, i := range calls.OutlierInstances() {
		if _, err := state.Instance(calls.Service, i.ID); err != nil {
			return nil
		}
		ids = append(ids, i.ID)
	}
	if len(ids) == 0 || 2*len(ids) > state.Service(calls.Service).Len() {
		return nil
	}
	slices.Sort(ids)
	return ids
}
