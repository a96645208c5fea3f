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

	// minExpectedFailures is how many failures the tries elsewhere must be expected to have, if all
	// instances fail alike, before their success is evidence. They then all succeed in at most 5% of
	// the cases.
	minExpectedFailures = 3
)

// OutlierInstances returns the fewest instances that have nearly all failed tries, the worst first.
// It returns nil unless the reports show that the other instances worked at the same time.
func (s *ServiceCalls) OutlierInstances() []InstanceFailures {
	worstFirst := slices.SortedStableFunc(slices.Values(s.Instances), func(a, b InstanceFailures) int {
		return cmp.Compare(b.FailedTries, a.FailedTries)
	})
	failed := failedAtInstances(s.Results)
	failedElsewhere := failed
	var candidates InstanceFailures     // their sum
	successes := uint64(math.MaxUint64) // the fewest that were reported beside any of the candidates
	for n, i := range worstFirst {
		failedElsewhere -= float64(i.FailedTries)
		candidates.add(i)
		successes = min(successes, i.SuccessesElsewhere)
		hasTheFailures := failedElsewhere <= (1-minOutlierShare)*failed
		othersFail := IsFailing(failedElsewhere / (failedElsewhere + float64(successes)))
		othersWork := candidates.isWorseThan(successes) && !othersFail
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
	var failing InstanceFailures // the sum of the instances that failed beside another version
	var successes uint64
	for _, i := range s.Instances {
		if i.SuccessesAtOtherVersions > 0 {
			failing.add(i)
			successes = max(successes, i.SuccessesAtOtherVersions)
		}
	}
	works := func(v VersionTries) bool { return !v.Failing }
	if !failing.isWorseThan(successes) || !slices.ContainsFunc(s.Versions, works) {
		return ""
	}
	allFailed := failedAtInstances(s.Results)
	for _, v := range s.Versions {
		if v.Failing && failedAtInstances(v.Results) >= minOutlierShare*allFailed {
			return v.Version
		}
	}
	return ""
}

func (i *InstanceFailures) add(other InstanceFailures) {
	i.FailedTries += other.FailedTries
	i.Successes += other.Successes
}

// isWorseThan reports whether a number of successes elsewhere is too large to be luck. It uses the
// failure rate of these tries alone. The rate of the whole service says little, because it falls as
// soon as the balancers avoid a broken instance.
func (i *InstanceFailures) isWorseThan(successesElsewhere uint64) bool {
	failed, elsewhere := float64(i.FailedTries), float64(successesElsewhere)
	tries := failed + float64(i.Successes) + elsewhere
	return failed > 0 && elsewhere*failed/tries >= minExpectedFailures
}

// failedAtInstances counts the failed tries, except for those that found no instance.
func failedAtInstances(results map[Result]uint64) (failed float64) {
	for result, tries := range results {
		if result.Failed() && result != ResultNoInstance {
			failed += float64(tries)
		}
	}
	return failed
}
