package timeline

import (
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/prose"
	"github.com/musterhq/muster/store/history"
)

// maxRecurrenceGap is the longest time between two incidents of a service that are merged into one.
// A slowly flapping service is healthy for more than a minute in between.
const maxRecurrenceGap = 5 * time.Minute

var resultWords = map[api.Result]string{
	api.ResultOverloaded:  "with status 429",
	api.ResultServerError: "with status 5xx",
	api.ResultRefused:     "with connect errors",
	api.ResultBroken:      "because connections were dropped",
	api.ResultTimeout:     "with timeouts",
	api.ResultNoInstance:  "because no instance was available",
}

// incidentSeries is an incident with its recurrences.
type incidentSeries struct {
	incidents []*history.Incident // the latest record of each
	records   []history.Record
}

func (s *incidentSeries) last() *history.Incident { return s.incidents[len(s.incidents)-1] }

// incidentEvents returns the incidents that overlap the period.
func incidentEvents(changes []*history.IncidentChange, period Period) (events []event) {
	overlaps := func(i *history.Incident) bool {
		return period.overlapsOpen(time.Unix(0, i.Begin), time.Unix(0, i.End), i.IsOpen())
	}
	for _, s := range incidentSeriesOf(changes) {
		first := s.incidents[0]
		e := event{
			kind:    api.KindIncident,
			service: first.Service,
			begin:   time.Unix(0, first.Begin),
			end:     time.Unix(0, s.last().End),
			ongoing: s.last().IsOpen(),
			count:   1,
			records: s.records,
			message: s.message,
		}
		if slices.ContainsFunc(s.incidents, overlaps) {
			events = append(events, e)
		}
	}
	return events
}

func incidentSeriesOf(changes []*history.IncidentChange) (all []*incidentSeries) {
	latest := map[string]*incidentSeries{}
	for _, c := range changes {
		incident := &c.Incident
		s := latest[c.Service]
		switch {
		case s != nil && s.last().IsOpen():
			s.incidents[len(s.incidents)-1] = incident // It is the record of the end.
		case s != nil && isRecurrence(s.last(), incident):
			s.incidents = append(s.incidents, incident)
		default:
			s = &incidentSeries{incidents: []*history.Incident{incident}}
			latest[c.Service] = s
			all = append(all, s)
		}
		s.records = append(s.records, c)
	}
	return all
}

func isRecurrence(before, after *history.Incident) bool {
	pause := time.Duration(after.Begin - before.End)
	isSoon := pause >= 0 && pause <= maxRecurrenceGap
	hasSameCause := before.Result == after.Result && before.Version == after.Version
	return isSoon && hasSameCause
}

func (s *incidentSeries) message() string {
	text := s.last().Service + ": " + describeIncidents(s.incidents...)
	if s.last().IsOpen() {
		text += " (ongoing)"
	}
	return text
}

// describeIncidents returns, for example, "24% of calls failed for 3 minutes (583 failures),
// initially with status 5xx on version 2.4". The incidents after the first are its recurrences.
func describeIncidents(incidents ...*history.Incident) string {
	first := incidents[0]
	last := incidents[len(incidents)-1]
	var calls, failed float64
	var atLeast string
	for _, i := range incidents {
		calls += float64(i.Calls)
		failed += float64(i.FailedCalls)
		if i.Incomplete {
			atLeast = "at least "
		}
	}
	var intermittently, bursts string
	if len(incidents) > 1 {
		intermittently = " intermittently"
		bursts = fmt.Sprintf(" in %d bursts", len(incidents))
	}

	share := wholePercent(failed / max(calls, 1))
	cause := joined(resultWords[api.Result(first.Result)], " ", failureLocation(incidents))
	if last.IsOpen() {
		return joined(share+" of calls started failing"+intermittently, ", mostly ", cause)
	}

	duration := atLeast + formatDuration(time.Duration(last.End-first.Begin))
	failures := atLeast + humanize.Commaf(failed) + " failures" + bursts
	text := fmt.Sprintf("%s of calls failed%s for %s (%s)", share, intermittently, duration, failures)
	text = joined(text, ", initially ", cause) // The cause may have changed later.
	if last.CallsStopped {
		text += "; no calls were reported after that"
	}
	return text
}

// failureLocation names the version and the instances that have failed in all incidents, or is "".
func failureLocation(incidents []*history.Incident) string {
	first := incidents[0]
	instances := prose.List(first.Instances)
	for _, later := range incidents[1:] {
		if !slices.Equal(later.Instances, first.Instances) {
			instances = ""
		}
	}
	switch {
	case first.Version != "":
		return "on " + joined(instances, " of ", "version "+first.Version)
	case instances != "":
		return "on " + instances
	default:
		return ""
	}
}

// wholePercent is like [api.Percent], but omits the decimal places between 10% and 99%.
func wholePercent(share float64) string {
	if share >= 0.1 && share <= 0.99 {
		return fmt.Sprintf("%.0f%%", 100*share)
	}
	return api.Percent(share)
}
