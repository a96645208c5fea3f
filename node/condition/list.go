package condition

import (
	"cmp"
	"maps"
	"slices"

	"github.com/musterhq/muster/api"
)

// Query selects the content of a list.
type Query struct {
	Service       string // empty for all
	OmitPlain     bool   // see [api.ServiceCondition.IsPlain]
	OmitReceivers bool
}

// Reader says what the reader of a list may know.
type Reader struct {
	MayList func(service string) bool

	// MaySeeActivity reports whether the reader may know the history of a service and the calls to it.
	// Otherwise the condition follows from the instances alone.
	MaySeeActivity func(service string) bool

	MaySeeCall func(from, to string) bool
}

// List decides the conditions. The maps in the result are shared, and must not be changed.
func (e *Evidence) List(q Query, reader Reader) api.ConditionList {
	isSelected := func(name string) bool { return q.Service == "" || q.Service == name }

	// The search for a cause needs the other services too, unless they are plain.
	decided := map[string]*service{}
	omitted := 0
	for s := range e.State.Services() {
		name := s.Name()
		seesActivity := reader.MaySeeActivity(name)
		mayOmit := q.OmitPlain || !isSelected(name)
		switch {
		case !reader.MayList(name):
		case !mayOmit || !e.isPlain(s, seesActivity):
			decided[name] = e.decide(name, s, seesActivity)
		case isSelected(name):
			omitted++
		}
	}
	for _, name := range e.unregistered() {
		if s := e.decide(name, nil, reader.MaySeeActivity(name)); s.Condition != "" {
			decided[name] = s
		}
	}

	list := api.ConditionList{Index: e.State.Index(), Counts: map[api.Condition]int{}}
	for _, c := range api.Conditions {
		list.Counts[c] = 0
	}
	list.Counts[api.ConditionWorking] = omitted
	if first := e.traceFailures(decided, reader.MaySeeCall); isSelected(first) {
		list.CheckFirst = first
	}
	if q.Service == "" {
		list.FailedPlace = e.failedPlace(decided, reader.MayList)
	}
	list.Services = []api.ServiceCondition{}
	for name, s := range decided {
		if !isSelected(name) {
			continue
		}
		list.Counts[s.Condition]++
		if !q.OmitReceivers {
			s.Receivers = s.receivers()
		}
		if !q.OmitPlain || !s.IsPlain() {
			list.Services = append(list.Services, s.ServiceCondition)
		}
	}
	slices.SortFunc(list.Services, func(a, b api.ServiceCondition) int { return cmp.Compare(a.Service, b.Service) })
	return list
}

// unregistered returns the services without instances that may be down.
func (e *Evidence) unregistered() []string {
	names := slices.Collect(maps.Keys(e.Losses))
	names = slices.AppendSeq(names, maps.Keys(e.Reports.Services))
	names = slices.AppendSeq(names, maps.Keys(e.Counted))
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return e.State.Service(name) != nil })
}
