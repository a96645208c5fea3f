package timeline

import (
	"cmp"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/store/history"
)

// maxTransitions is how many of its records an event shows.
const maxTransitions = 10

// Period is the time whose events are requested. A zero time leaves that end open.
type Period struct{ Since, Until time.Time }

func (p Period) overlaps(begin, end time.Time) bool {
	beginsAfter := !p.Until.IsZero() && begin.After(p.Until)
	return !beginsAfter && !end.Before(p.Since)
}

// overlapsOpen is like overlaps, but ignores end if the event is still open.
func (p Period) overlapsOpen(begin, end time.Time, isOpen bool) bool {
	if isOpen {
		p.Since = time.Time{}
	}
	return p.overlaps(begin, end)
}

// event is an [api.HistoryEvent] whose message is not formatted yet. All events of a period are
// counted, but only those within the limit need a message.
type event struct {
	kind             api.HistoryKind
	service, version string
	begin, end       time.Time
	ongoing          bool
	count            int // what it adds to the summary
	records          []history.Record
	message          func() string
}

// singleEvent returns the event that consists of one record.
func singleEvent(kind api.HistoryKind, r history.Record) event {
	return event{
		kind:    kind,
		service: r.Head().Service,
		begin:   timeOf(r),
		end:     timeOf(r),
		count:   1,
		records: []history.Record{r},
		message: func() string { return message(r) },
	}
}

// Events returns the newest events of a period, at most limit of them. If the period has a
// beginning, the limit applies to each kind, so that routine changes can't hide an incident.
//
// The records must be sorted oldest first. They must include those outside the period, because an
// incident or a failover can span it without a record in it. The caller sets Index and
// CompleteSince in the result.
func Events(records []history.Record, period Period, limit int) api.HistoryEventList {
	events := eventsOf(records, period)
	slices.SortStableFunc(events, func(a, b event) int {
		if order := a.begin.Compare(b.begin); order != 0 {
			return order
		}
		return cmp.Compare(a.records[0].Head().Index, b.records[0].Head().Index)
	})

	list := api.HistoryEventList{Counts: countEvents(events), Events: []api.HistoryEvent{}}
	list.Summary = summarize(list.Counts)
	byKind := map[api.HistoryKind]int{}
	for _, e := range slices.Backward(events) {
		listed := byKind[e.kind]
		if period.Since.IsZero() {
			listed = len(list.Events)
		}
		if listed == limit {
			list.Truncated = true
			continue
		}
		byKind[e.kind]++
		list.Events = append(list.Events, e.toAPI())
	}
	return list
}

// eventsOf returns the events that overlap a period, in no particular order.
func eventsOf(records []history.Record, period Period) (events []event) {
	instances := newGrouper(records)
	var incidents []*history.IncidentChange
	var failovers []*history.Failover
	for _, r := range records {
		isWithin := period.overlaps(timeOf(r), timeOf(r))
		switch r := r.(type) {
		case *history.Transition:
			if period.overlaps(beginOf(r), timeOf(r)) && !isSiteSyncWrite(r) {
				instances.add(r)
			}
		case *history.PolicyChange:
			if isWithin {
				events = append(events, singleEvent(api.KindChange, r))
				instances.closeGroups(r.Service)
			}
		case *history.RolloutChange:
			if isWithin {
				events = append(events, rolloutEvent(r))
			}
			if r.Stage.IsVerdict() {
				instances.closeGroups(r.Service)
			}
		case *history.IncidentChange:
			incidents = append(incidents, r)
		case *history.Failover:
			failovers = append(failovers, r)
		case *history.ClusterChange:
			if isWithin {
				events = append(events, singleEvent(api.KindCluster, r))
			}
		}
	}

	machines, groups := extractMachineFailures(instances.groups)
	for _, g := range groups {
		events = append(events, g.event())
	}
	return slices.Concat(events, machines, incidentEvents(incidents, period), failoverEvents(failovers, period))
}

// failoverEvents returns an event for each failover that overlaps a period.
func failoverEvents(failovers []*history.Failover, period Period) (events []event) {
	open := map[string]int{} // the position of the event, by service
	for _, f := range failovers {
		e := singleEvent(api.KindFailover, f)
		e.ongoing = !f.Ended
		if f.Begin != 0 {
			e.begin = earlier(time.Unix(0, f.Begin), e.end) // The clocks of the leaders differ.
		}
		if f.RemoteOnly {
			e.kind = api.KindChange
		}
		if n, isOpen := open[f.Service]; isOpen && f.Ended {
			e.records = slices.Concat(events[n].records, e.records)
			events[n] = e
			delete(open, f.Service)
			continue
		}
		if !f.Ended {
			open[f.Service] = len(events)
		}
		events = append(events, e)
	}
	return slices.DeleteFunc(events, func(e event) bool { return !period.overlapsOpen(e.begin, e.end, e.ongoing) })
}

func (e *event) toAPI() api.HistoryEvent {
	shown := e.records[:min(len(e.records), maxTransitions)]
	result := api.HistoryEvent{
		Kind:               e.kind,
		Service:            e.service,
		Message:            e.message(),
		Time:               e.begin.UTC(),
		End:                e.end.UTC(),
		Ongoing:            e.ongoing,
		Transitions:        Transitions(shown),
		OmittedTransitions: len(e.records) - len(shown),
	}
	if e.kind != api.KindCrash { // A client reports a crash, but does not request it.
		result.By = requester(e.records)
	}
	return result
}

// requester names the client that requested the first record of an event. It returns "" if another
// client requested a transition with the same cause, because no single client is responsible then.
func requester(records []history.Record) string {
	name := clientName(records[0].Head().By)
	first, isTransition := records[0].(*history.Transition)
	if !isTransition {
		return name
	}
	for _, r := range records {
		if t := r.(*history.Transition); t.Cause.Code == first.Cause.Code && clientName(t.By) != name {
			return ""
		}
	}
	return name
}

// summarized has the kinds of events that are counted, in the order of the summary.
var summarized = []struct {
	kind api.HistoryKind
	noun string
}{
	{api.KindIncident, "incident"},
	{api.KindFailover, "failover"},
	{api.KindCrash, "crash"},
	{api.KindUnhealthy, "health failure"},
	{api.KindRelease, "release"},
	{api.KindRollback, "rollback"},
}

// countEvents counts a release once, although its start and its promotion are separate events.
func countEvents(events []event) map[api.HistoryKind]int {
	type release struct{ service, version string }
	releases := map[release]bool{}
	counts := map[api.HistoryKind]int{}
	for _, e := range events {
		switch e.kind {
		case api.KindChange, api.KindCluster:
			// Routine events are not counted.
		case api.KindRelease:
			releases[release{service: e.service, version: e.version}] = true
			counts[e.kind] = len(releases)
		default:
			counts[e.kind] += e.count
		}
	}
	return counts
}

func summarize(counts map[api.HistoryKind]int) string {
	var parts []string
	for _, s := range summarized {
		if counts[s.kind] > 0 {
			parts = append(parts, countOf(counts[s.kind], s.noun))
		}
	}
	return english.WordSeries(parts, "and")
}
