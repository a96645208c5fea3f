package calls

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
)

// maxQueriedServices limits the names in a query. With more, it selects all services.
const maxQueriedServices = 200

// Counts is a number of calls, and the part of them that has failed.
type Counts struct {
	Calls, Failed float64
	LastFailure   time.Duration // since the last report of a failure arrived
}

// FailedRatio returns the share of the calls that have failed, or 0 without calls.
func (c Counts) FailedRatio() float64 {
	if c.Calls == 0 {
		return 0
	}
	return rounded(c.Failed / c.Calls)
}

// Failures is the result of [Monitor.Failures].
type Failures struct {
	Services map[string]*Called // by name

	SilentNodes []string // names of the nodes that did not respond, although they are not known to be down
	HasDropped  bool     // a node has dropped reports within the window

	Uptime time.Duration // for how long the node that has run longest has kept reports
}

// Called describes the recent calls to a service, and those that it has made itself.
type Called struct {
	Counts
	Tries       api.ServiceCalls // without Rate
	FailedTries float64
	Callees     map[string]Counts // the calls that the service has made, by the called service

	FirstFailure time.Duration // since the period of the first report with a failed try began
}

// Failures describes the services that have had failed calls or tries within a window, and the
// other services that are named. Its cost depends on these services, and not on those that work.
func (m *Monitor) Failures(ctx context.Context, window time.Duration, others []string, inRotation InRotation) Failures {
	result := Failures{Services: map[string]*Called{}}
	nodes := maps.Clone(m.cluster.NodeNames())
	maps.DeleteFunc(nodes, func(raftID, _ string) bool {
		return raftID != m.cluster.RaftID() && m.cluster.IsUnreachable(raftID)
	})
	ask := func(q query) []*total {
		local := func() ([]*total, error) { return m.calls.totals(q), nil }
		responses, missing := askNodes(ctx, m, nodes, callCalls, q, local)
		maps.DeleteFunc(nodes, func(_, name string) bool { return slices.Contains(missing, name) })
		result.SilentNodes = append(result.SilentNodes, missing...)
		return slices.Concat(slices.Collect(maps.Values(responses))...)
	}

	// One node may have the failures of a service and another one its successes, so the first round
	// can only find the names.
	services := slices.Clone(others)
	for _, t := range ask(query{Window: window, Failures: true}) {
		result.HasDropped = result.HasDropped || t.isDropped()
		if t.Kind == kindUptime {
			result.Uptime = max(result.Uptime, t.Oldest)
		}
		if t.Failed > 0 || t.Failing {
			services = append(services, t.Service)
		}
	}
	if len(services) == 0 {
		return result
	}
	slices.Sort(services)
	services = slices.Compact(services)

	q := query{Window: window}
	if len(services) <= maxQueriedServices {
		q.Services = services
	}
	byService := mergeByService(ask(q))
	for _, service := range services {
		if called := describeCalled(service, byService[service], inRotation); called.Calls > 0 {
			result.Services[service] = called
		}
	}
	addCallees(result.Services, byService)
	return result
}

func describeCalled(service string, byKind map[kind][]*total, inRotation InRotation) *Called {
	var calls, failedTries total
	for _, t := range byKind[kindCalls] {
		calls.merge(t)
	}
	for _, t := range byKind[kindTries] {
		if t.Failed > 0 {
			failedTries.merge(t)
		}
	}
	c := &Called{
		Calls:        calls.Count,
		Failed:       calls.Failed,
		LastFailure:  calls.LastFailure,
		FailedTries:  failedTries.Failed,
		Callees:      map[string]Counts{},
		FirstFailure: failedTries.Oldest,
	}
	if calls.Count > 0 {
		c.Tries = summarizeService(service, calls.stats(0), byKind, inRotation)
	}
	return c
}

func addCallees(services map[string]*Called, byService map[string]map[kind][]*total) {
	for callee, byKind := range byService {
		for _, t := range byKind[kindCalls] {
			if caller := services[t.Name]; caller != nil && callee != t.Name {
				before := caller.Callees[callee] // A caller has one total for each of its identities.
				caller.Callees[callee] = Counts{Calls: before.Calls + t.Count, Failed: before.Failed + t.Failed}
			}
		}
	}
}
