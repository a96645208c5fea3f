package condition

import (
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/node/calls"
	"github.com/musterhq/muster/registry"
)

// addCalls sets the fields that describe failed calls and tries. Calls no longer count as failing if
// none has failed for the time recovery. That is shorter than the window, so the reports that
// explain a failure outlast it.
func (s *service) addCalls(counted calls.Counts, recovery time.Duration) {
	areFailing := func(c calls.Counts) bool { return api.IsFailing(c.FailedRatio()) && c.LastFailure < recovery }
	if s.reported != nil {
		s.counts = s.reported.Counts
	}
	lacksReports := !areFailing(s.counts) || counted.Failed > 2*s.counts.Failed
	if lacksReports && areFailing(counted) {
		s.isOnlyCounted = !areFailing(s.counts)
		s.counts = counted
	}
	if areFailing(s.counts) {
		s.FailedRatio = s.counts.FailedRatio()
	}
	if s.reported == nil || s.registered == nil {
		return
	}
	for _, i := range s.reported.Tries.Instances {
		if s.roster.receives(s.registered.Get(i.ID)) {
			s.FailedTries = append(s.FailedTries, i)
		}
	}
	if version := s.reported.Tries.OutlierVersion(); version != "" && s.failsAsAWhole(version) {
		s.FailingVersion = version
	}
}

// failsAsAWhole reports whether the failures of an outlier version are better described by its name
// than by those of its instances. A version that gets no more traffic counts only while its failures
// are the cause of failing calls.
func (s *service) failsAsAWhole(version string) bool {
	var instances, receiving, failed int
	for i := range s.registered.Instances() {
		if i.Version() != version {
			continue
		}
		instances++
		if s.roster.receives(i) {
			receiving++
		}
		if slices.ContainsFunc(s.reported.Tries.Instances, func(f api.InstanceFailures) bool { return f.ID == i.ID }) {
			failed++
		}
	}
	if receiving == 0 && !s.callsFail() {
		return false
	}
	if instances == 1 && !hasOwnShare(s.registered.Policy(), version) {
		return false
	}
	// Reports name only the few instances that fail most, so they can't name all of a large version.
	return 2*failed > instances || failed >= callreport.MaxInstances
}

func hasOwnShare(policy *registry.Policy, version string) bool {
	if policy == nil {
		return false
	}
	_, isListed := policy.Split[version]
	return isListed || !policy.Rollouts.InBaseline(version)
}
