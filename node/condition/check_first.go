package condition

import (
	"cmp"
	"maps"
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
	for _, name := range slices.Sorted(maps.Keys(services)) {
		if s := services[name]; s.Condition.IsTrouble() {
			troubled = append(troubled, s)
			s.blame(services, maySeeCall)
		}
	}

	var candidates []*service
	mayLearnMore := false
	for _, s := range services {
		if len(s.victims) > 0 && !s.Condition.IsTrouble() {
			// It fails few calls of all, but enough of those of one caller.
			s.Message = joinProblems(describeVictims(s.victims), s.Message)
		}
		switch isSuspect := s.Condition.IsTrouble() || len(s.victims) > 0; {
		case !isSuspect, len(s.CausedBy) > 0:
		case s.mayBePassingOn(e.ReportInterval):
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

func (s *service) failsInCalls() bool {
	return s.reported != nil && s.Receiving > 0 && slices.Contains(causesInCalls, s.Cause)
}

// blame finds the services whose failures explain those of s.
func (s *service) blame(services map[string]*service, maySeeCall func(from, to string) bool) {
	if !s.failsInCalls() {
		return
	}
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
		}
	}
	s.Message = joinProblems(s.Message, describeCauses(s.CausedBy))
}

// mayBePassingOn reports whether a service that calls others has begun to fail so recently that its
// own report of these calls may still be due. The first report of a failure covers one interval.
func (s *service) mayBePassingOn(reportInterval time.Duration) bool {
	if !s.failsInCalls() || len(s.reported.Callees) == 0 {
		return false
	}
	return s.reported.FailedTries > 0 && s.reported.FailingFor < 2*reportInterval+reportDelay
}

// byUrgency uses no failure rates, so that the order does not change with each report.
func byUrgency(a, b *service) int {
	rank := func(s *service) int {
		if n := slices.Index(causesInCalls, s.Cause); n >= 0 {
			return n
		}
		return len(causesInCalls)
	}
	return cmp.Or(
		cmp.Compare(len(b.victims), len(a.victims)),
		cmp.Compare(slices.Index(api.Conditions, a.Condition), slices.Index(api.Conditions, b.Condition)),
		cmp.Compare(rank(a), rank(b)),
		cmp.Compare(a.Receiving*b.Instances, b.Receiving*a.Instances),
		cmp.Compare(a.Service, b.Service),
	)
}
