package history

import (
	"slices"

	"github.com/musterhq/muster/store/codec"
)

// incidentID is the [Transition.ID] of the beginning and of the end of an incident.
const incidentID = "failing calls"

// Incident is a time in which the calls to a service were failing. It is recorded twice: while it
// goes on, and when it has ended. The second record is complete without the first. The fields mean
// the same as those of api.Incident.
type Incident struct {
	Service string
	Ended   bool

	Begin, End         int64 // in nanoseconds since 1970
	Calls, FailedCalls uint64
	Incomplete         bool
	CallsStopped       bool

	Result    string
	Version   string
	Instances []string
}

// Fields describes the encoding of the incident.
func (i *Incident) Fields(c *codec.Coder) {
	codec.String(c, 1, "service", &i.Service)
	codec.Bool(c, 2, "ended", &i.Ended)
	codec.Number(c, 3, "begin", &i.Begin)
	codec.Number(c, 4, "end", &i.End)
	codec.Number(c, 5, "calls", &i.Calls)
	codec.Number(c, 6, "failed_calls", &i.FailedCalls)
	codec.Bool(c, 7, "incomplete", &i.Incomplete)
	codec.Bool(c, 8, "calls_stopped", &i.CallsStopped)
	codec.String(c, 9, "result", &i.Result)
	codec.String(c, 10, "version", &i.Version)
	codec.Strings(c, 11, "instances", &i.Instances)
}

// IsOpen reports whether the incident goes on. It is false for nil.
func (i *Incident) IsOpen() bool { return i != nil && !i.Ended }

// canFollow reports whether a record fits after the latest one of its service, which may be nil.
func (i *Incident) canFollow(latest *Incident) bool {
	if i.Ended {
		return latest.IsOpen() && latest.Begin == i.Begin
	}
	return latest == nil || (latest.Ended && latest.Begin != i.Begin)
}

// RecordIncident adds the beginning or the end of an incident to the newest history. It ignores a
// beginning while an incident of the service is open, and the end of any other than the open one.
// So two leaders can't record the same incident twice.
func (x *Index) RecordIncident(history History, o Origin, incident Incident) History {
	x.mu.Lock()
	defer x.mu.Unlock()
	if !incident.canFollow(x.latestIncident(history, incident.Service)) {
		return history
	}

	cause := Cause{Rule: RuleIncident, Term: o.Term, Incident: &incident}
	if incident.Ended {
		cause.Rule = RuleIncidentEnded
	}
	t := Transition{Service: incident.Service, ID: incidentID, Index: o.Index, Time: o.ProposedAt.UnixNano()}
	return x.addWithinLimits(history, t, cause, o.Instances)
}

// LatestIncidents returns the latest record of each service that has had an incident. Do not change
// the records.
func (x *Index) LatestIncidents(history History) map[string]*Incident {
	x.mu.Lock()
	defer x.mu.Unlock()
	latest := map[string]*Incident{}
	for service := range x.byService[kindIncident] {
		if incident := x.latestIncident(history, service); incident != nil {
			latest[service] = incident
		}
	}
	return latest
}

func (x *Index) latestIncident(history History, service string) *Incident {
	for _, number := range slices.Backward(x.byService[kindIncident][service]) {
		// The history of a reader may be older than the numbers; see [Index.OfInstance].
		if t := history.At(number); t != nil && t.Service == service {
			return t.Cause.Incident
		}
	}
	return nil
}

// Incidents returns the transitions of the incidents that a query includes, the oldest first. It
// ignores the query's times and limit, because an incident lasts beyond the time of its records.
func (x *Index) Incidents(history History, q Query) (transitions []*Transition) {
	for _, number := range x.incidentNumbers() {
		t := history.At(number)
		if t == nil || t.Cause.Incident == nil {
			continue // The history is older than the numbers.
		}
		if t.Index <= q.UpTo && q.includes(t.Service, t.ID) {
			transitions = append(transitions, t)
		}
	}
	return transitions
}

func (x *Index) incidentNumbers() (all []uint64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, numbers := range x.byService[kindIncident] {
		all = append(all, numbers...)
	}
	slices.Sort(all)
	return all
}
