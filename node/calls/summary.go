package calls

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
)

// total is the sum of a record within a window.
// It has ages instead of times, because the clocks of the nodes differ.
type total struct {
	key
	sum
	Oldest time.Duration `json:"oldest"` // since the earliest period began
	Newest time.Duration `json:"newest"` // since the last report arrived

	// LastFailure is the time since the last report with a failure arrived. It is 0 without failures,
	// and from a node of release 0.1.
	LastFailure time.Duration `json:"last_failure,omitempty"`

	// Only totals of kindInstance have these fields.
	Cause   string `json:"cause,omitempty"`
	Failing bool   `json:"failing,omitempty"`

	// FailingAge is the least age of the tries that make the instance Failing. It is 0 from a node of
	// release 0.1.
	FailingAge time.Duration `json:"failing_age,omitempty"`
}

func (t *total) isDropped() bool { return t.Kind == kindDropped }

// merge adds the total of another node.
func (t *total) merge(other *total) {
	if other.Newest < t.Newest {
		t.Cause = other.Cause
	}
	t.noteFailure(other.Failed, other.LastFailure)
	t.add(&other.sum, 1)
	t.Oldest = max(t.Oldest, other.Oldest)
	t.Newest = min(t.Newest, other.Newest)
	hasNewerFailures := !t.Failing || other.FailingAge < t.FailingAge
	if other.Failing && hasNewerFailures {
		t.Failing = true
		t.FailingAge = other.FailingAge
	}
}

// noteFailure updates LastFailure for a part that is about to be added.
func (t *total) noteFailure(failed float64, age time.Duration) {
	isLatest := t.Failed == 0 || age < t.LastFailure
	if failed > 0 && isLatest {
		t.LastFailure = age
	}
}

// rate returns the calls per second in the time that the reports cover. The time after the last
// report counts only when the next report is overdue, because the calls have stopped then.
func (t *total) rate(window time.Duration) float64 {
	covered := t.Oldest - min(t.Newest, window/reportsPerWindow)
	return t.Count / max(covered, callreport.MinPeriod).Seconds()
}

func (s *sum) stats(rate float64) api.CallStats {
	return api.CallStats{
		Rate:        rounded(rate),
		FailedRatio: s.failedRatio(),
		Failing:     api.IsFailing(s.failedRatio()),
		RetryRatio:  rounded(s.Retries / (s.Count + s.Retries)),
		P99:         s.Latencies.p99(),
	}
}

func (s *sum) failedRatio() float64 { return rounded(s.Failed / s.Count) }

// rounded returns a number with six significant digits. That hides the rounding errors of shares.
func rounded(x float64) float64 {
	x, _ = strconv.ParseFloat(strconv.FormatFloat(x, 'g', 6, 64), 64)
	return x
}

// whole rounds a count up, except for rounding errors. A count can have a fraction, because the
// edge of a window can divide a report. A part of a try then counts as a whole try.
func whole(count float64) uint64 { return uint64(math.Ceil(count - 1e-3)) }

// InRotation reports whether an instance receives traffic, and has been healthy since a time.
type InRotation func(service, id string, since time.Time) bool

// mergeByService merges the totals that several nodes have for the same key, and groups them by the
// called service.
func mergeByService(totals []*total) map[string]map[kind][]*total {
	merged := map[key]*total{}
	byService := map[string]map[kind][]*total{}
	for _, t := range totals {
		if first := merged[t.key]; first != nil {
			first.merge(t)
			continue
		}
		merged[t.key] = t
		if byService[t.Service] == nil {
			byService[t.Service] = map[kind][]*total{}
		}
		byService[t.Service][t.Kind] = append(byService[t.Service][t.Kind], t)
	}
	return byService
}

// summarize merges the totals that the nodes have returned for a query.
func summarize(q query, totals []*total, inRotation InRotation) api.CallList {
	byService := mergeByService(totals)
	list := api.CallList{Window: q.Window.String(), Calls: []api.CallSummary{}, Services: []api.ServiceCalls{}}
	for _, service := range slices.Sorted(maps.Keys(byService)) {
		byKind := byService[service]
		var calls sum
		var rate float64
		byCaller := map[string][]*total{}
		for _, t := range byKind[kindCalls] {
			byCaller[t.Name] = append(byCaller[t.Name], t)
		}
		for _, parts := range byCaller {
			summary, t := summarizeCaller(parts, q.Window)
			list.Calls = append(list.Calls, summary)
			calls.add(&t.sum, 1)
			rate += t.rate(q.Window)
		}

		if q.names(service) && calls.Count > 0 {
			list.Services = append(list.Services, summarizeService(service, calls.stats(rate), byKind, inRotation))
		}
	}
	slices.SortFunc(list.Calls, func(a, b api.CallSummary) int {
		return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To))
	})
	return list
}

func summarizeService(
	service string, stats api.CallStats, byKind map[kind][]*total, inRotation InRotation,
) api.ServiceCalls {
	return api.ServiceCalls{
		Service:   service,
		CallStats: stats,
		Results:   countResults(byKind[kindTries]),
		Versions:  summarizeVersions(byKind[kindTries]),
		Instances: summarizeInstances(byKind[kindInstance], inRotation),
	}
}

// summarizeCaller merges the totals of one caller and one service.
// A caller has several totals while identities are being turned on, because the identity is a part
// of the key.
func summarizeCaller(parts []*total, window time.Duration) (api.CallSummary, *total) {
	s := api.CallSummary{From: parts[0].Name, To: parts[0].Service}
	all := &total{Newest: window}
	var encrypted float64
	for _, t := range parts {
		all.merge(t)
		if t.Encrypted {
			encrypted += t.Count
		}
		s.Identities = append(s.Identities, t.Identity)
	}
	s.CallStats = all.stats(all.rate(window))
	s.EncryptedRatio = rounded(encrypted / all.Count)
	return s, all
}

func countResults(tries []*total) map[api.Result]uint64 {
	results := map[api.Result]uint64{}
	for _, t := range tries {
		results[t.Result] += whole(t.Count)
	}
	return results
}

// maxVersions is how many versions a summary names. If there are more, the versions with the fewest
// tries are added up as [callreport.OtherVersions].
const maxVersions = 20

func summarizeVersions(tries []*total) []api.VersionTries {
	byVersion := map[string][]*total{}
	counts := map[string]float64{}
	var all float64
	for _, t := range tries {
		if t.Result != api.ResultNoInstance {
			byVersion[t.Name] = append(byVersion[t.Name], t)
			counts[t.Name] += t.Count
			all += t.Count
		}
	}

	mostTriesFirst := func(a, b string) int { return cmp.Compare(counts[b], counts[a]) }
	for n, version := range slices.SortedFunc(maps.Keys(counts), mostTriesFirst) {
		if n >= maxVersions && version != callreport.OtherVersions {
			byVersion[callreport.OtherVersions] = append(byVersion[callreport.OtherVersions], byVersion[version]...)
			delete(byVersion, version)
		}
	}

	versions := []api.VersionTries{}
	for _, version := range slices.Sorted(maps.Keys(byVersion)) {
		v := api.VersionTries{Version: version, Results: countResults(byVersion[version])}
		var s sum
		for _, t := range byVersion[version] {
			s.add(&t.sum, 1)
			v.Tries += whole(t.Count)
		}
		v.TrafficRatio = rounded(s.Count / all)
		v.FailedRatio = s.failedRatio()
		v.Failing = api.IsFailing(v.FailedRatio)
		v.P99 = s.Latencies.p99()
		versions = append(versions, v)
	}
	return versions
}

func summarizeInstances(totals []*total, inRotation InRotation) []api.InstanceFailures {
	instances := []api.InstanceFailures{}
	for _, t := range totals {
		// Callers name an instance as failing until a try succeeds. That says nothing about one that
		// gets no tries, or that has recovered or been replaced since the failures.
		failing := t.Failing && inRotation(t.Service, t.Name, time.Now().Add(-t.FailingAge))
		i := api.InstanceFailures{
			ID:                       t.Name,
			FailedTries:              whole(t.Failed),
			Cause:                    t.Cause,
			Failing:                  failing,
			Successes:                whole(t.Count),
			SuccessesElsewhere:       whole(t.Elsewhere),
			SuccessesAtOtherVersions: whole(t.AtOtherVersions),
		}
		if i.Failing || i.FailedTries > 0 {
			instances = append(instances, i)
		}
	}
	slices.SortFunc(instances, func(a, b api.InstanceFailures) int {
		switch {
		case a.Failing == b.Failing:
			return cmp.Or(cmp.Compare(b.FailedTries, a.FailedTries), cmp.Compare(a.ID, b.ID))
		case a.Failing:
			return -1
		default:
			return 1
		}
	})
	return instances[:min(len(instances), callreport.MaxInstances)]
}
