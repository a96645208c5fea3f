package api

import (
	"cmp"
	"math"
	"slices"
)

// An instance or a version is an outlier if it has nearly all failed tries while another one works.
// The first condition alone is not enough: if a shared database fails, the instance with the most
// traffic has the most failures.
const (
	// minOutlierShare is the share of the failed tries that outliers must have.
	minOutlierShare = 0.9

	// minExpectedFailures is how many failures a number of tries must be expected to have, at the
	// failure rate of the service, before their success is evidence. If all instances fail alike,
	// such tries all succeed in at most 5% of the cases.
	minExpectedFailures = 3
)

// OutlierInstances returns the fewest instances that have nearly all failed tries, the worst first.
// It returns nil unless the reports show that the other instances worked at the same time.
func (s *ServiceCalls) OutlierInstances() []InstanceFailures {
	worstFirst := slices.SortedStableFunc(slices.Values(s.Instances), func(a, b InstanceFailures) int {
		return cmp.Compare(b.FailedTries, a.FailedTries)
	})
	_, failed := triesAtInstances(s.Results)
	failedElsewhere := failed
	successes := uint64(math.MaxUint64) // the fewest that were reported beside any of the candidates
	for n, i := range worstFirst {
		failedElsewhere -= float64(i.FailedTries)
		successes = min(successes, i.SuccessesElsewhere)
		hasTheFailures := failedElsewhere <= (1-minOutlierShare)*failed
		othersWork := s.isEvidence(successes) && !IsFailing(failedElsewhere/(failedElsewhere+float64(successes)))
		if hasTheFailures && othersWork {
			return worstFirst[:n+1]
		}
	}
	return nil
}

// OutlierVersion returns the version that has nearly all failed tries. It returns "" unless the
// reports show that another version worked at the same time.
func (s *ServiceCalls) OutlierVersion() string {
	// The successes in Versions are no evidence, because they can be from before the failures began.
	hasEvidence := func(i InstanceFailures) bool { return s.isEvidence(i.SuccessesAtOtherVersions) }
	works := func(v VersionTries) bool { return !v.Failing }
	if !slices.ContainsFunc(s.Instances, hasEvidence) || !slices.ContainsFunc(s.Versions, works) {
		return ""
	}
	_, allFailed := triesAtInstances(s.Results)
	for _, v := range s.Versions {
		if _, failed := triesAtInstances(v.Results); v.Failing && failed >= minOutlierShare*allFailed {
			return v.Version
		}
	}
	return ""
}

// isEvidence reports whether a number of successful tries is too large to be luck.
func (s *ServiceCalls) isEvidence(successes uint64) bool {
	all, failed := triesAtInstances(s.Results)
	return failed > 0 && float64(successes)*failed/all >= minExpectedFailures
}

// triesAtInstances leaves out the tries that found no instance.
func triesAtInstances(results map[Result]uint64) (all, failed float64) {
	for result, tries := range results {
		if result == ResultNoInstance {
			continue
		}
		all += float64(tries)
		if result.Failed() {
			failed += float64(tries)
		}
	}
	return all, failed
}
