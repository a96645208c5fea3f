package condition

import (
	"cmp"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
)

const (
	// minPassedOn is the share of a service's failures that its own failed calls must account for,
	// before it counts as passing errors on. It is far below 1, because the callers of a service and
	// the service itself report at different times.
	minPassedOn = 1.0 / 3

	// reportDelay is how much later than its interval a report may arrive.
	reportDelay = time.Second
)

// traceFailures sets the field CausedBy of the services that pass errors on, and returns the service
// to check first, or "".
func (e *Evidence) traceFailures(services map[string]*service, maySeeCall func(from, to string) bool) string {
	var troubled []*service
	for _, s := range services {
		if s.Condition.IsTrouble() {
			troubled = append(troubled, s)
		}
	}
	for _, s := range troubled {
		s.blame(services, maySeeCall)
	}

	var candidates []*service
	mayLearnMore := false
	for _, s := range services {
		if len(s.victims) > 0 && !s.Condition.IsTrouble() {
			// It fails few calls of all, but enough of those of one caller.
			s.Message = joinProblems(describeVictims(slices.Sorted(slices.Values(s.victims))), s.Message)
		}
		switch isSuspect := s.Condition.IsTrouble() || len(s.victims) > 0; {
		case !isSuspect, len(s.CausedBy) > 0:
		case e.mayBePassingOn(s):
			mayLearnMore = true
		default:
			candidates = append(candidates, s)
		}
	}
	if len(candidates) == 0 && !mayLearnMore {
		candidates = troubled // The services blame each other.
	}
	if len(candidates) == 0 {
		return ""
	}
	return slices.MinFunc(candidates, byUrgency).Service
}

// causesInCalls are the causes that a service can get from the services that it calls, the most
// urgent first.
var causesInCalls = []api.Cause{api.CauseCallsFailing, api.CauseVersionFailing, api.CauseInstanceFailing}

// failsInCalls reports whether the instances of a service fail calls, so that it is a suspect.
func (s *service) failsInCalls() bool {
	isSuspect := slices.Contains(causesInCalls, s.Cause) || len(s.victims) > 0
	return isSuspect && s.reported != nil && s.Receiving > 0
}

// blame finds the services whose failures explain those of s, and then does the same for them.
func (s *service) blame(services map[string]*service, maySeeCall func(from, to string) bool) {
	if s.isTraced || !s.failsInCalls() {
		return
	}
	s.isTraced = true
	var failing []string
	var failed float64
	for callee, counts := range s.reported.Callees {
		if counts.Failed > 0 && services[callee] != nil && maySeeCall(s.Service, callee) {
			failing = append(failing, callee)
			failed += counts.Failed
		}
	}
	if len(failing) == 0 || failed < minPassedOn*max(s.reported.Failed, s.reported.FailedTries) {
		return
	}

	// Stray failures of other calls are not the cause.
	average := failed / float64(len(failing))
	slices.Sort(failing)
	for _, callee := range failing {
		if s.reported.Callees[callee].Failed >= minPassedOn*average {
			s.CausedBy = append(s.CausedBy, callee)
			services[callee].victims = append(services[callee].victims, s.Service)
			services[callee].blame(services, maySeeCall)
		}
	}
	s.Message = joinProblems(s.Message, describeCauses(s.CausedBy))
}

// skew is how far apart a service and its callers may report the same failures, measured from the
// beginning of the first report's period.
func (e *Evidence) skew() time.Duration { return 2*e.ReportInterval + reportDelay }

// mayBePassingOn reports whether the failures of a service may have a cause that the reports do not
// show yet, because its own report is still due, or all were lost with a node.
func (e *Evidence) mayBePassingOn(s *service) bool {
	if s.isOnlyCounted && s.reported == nil {
		return s.Cause == api.CauseCallsFailing && !e.Reports.HasDropped // Else no report may ever tell more.
	}
	if !s.failsInCalls() || len(s.reported.Callees) == 0 {
		return false
	}
	return s.reported.FailedTries > 0 && s.reported.FirstFailure < e.skew()
}

// byUrgency puts first a service that is down although it is needed, and then one whose failures
// spread. It uses no failure rates, so that the order does not change with each report.
func byUrgency(a, b *service) int {
	harm := func(s *service) int {
		if s.Condition == api.ConditionDown && s.callsFail() {
			return 1
		}
		return 0
	}
	rank := func(s *service) int {
		if n := slices.Index(causesInCalls, s.Cause); n >= 0 {
			return n
		}
		return len(causesInCalls)
	}
	return cmp.Or(
		cmp.Compare(harm(b), harm(a)),
		cmp.Compare(len(b.victims), len(a.victims)),
		cmp.Compare(slices.Index(api.Conditions, a.Condition), slices.Index(api.Conditions, b.Condition)),
		cmp.Compare(rank(a), rank(b)),
		cmp.Compare(a.Receiving*b.Instances, b.Receiving*a.Instances),
		cmp.Compare(a.Service, b.Service),
	)
}
