package incident_test

import (
	"slices"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/lb/traffic"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/history"
)

// versions has the instances of the tests in this file.
var versions = map[string]string{"p1": "1", "p2": "1", "p3": "2", "p4": "2"}

// load is a number of calls to an instance, of which the first ones fail.
type load struct {
	id            string
	calls, failed int
}

// count counts calls without retries, as the SDK does.
func count(counter *traffic.Counter, loads []load) {
	for _, l := range loads {
		instance := &registry.Instance{ID: l.id, Metadata: map[string]string{"version": versions[l.id]}}
		for n := range l.calls {
			outcome := traffic.Outcome{Result: api.ResultSuccess}
			if n < l.failed {
				outcome = traffic.Outcome{Result: api.ResultServerError, Cause: "status 500"}
			}
			counter.AddTry(service, traffic.Try{Outcome: outcome, Instance: instance})
			counter.AddCall(service, 0, n < l.failed)
		}
	}
}

// incidentOf reports a minute of even traffic without failures. Then it reports the loads of each
// caller in every interval, and returns the resulting incident. The outage begins within a report.
func (c *cluster) incidentOf(callers [][]load) *history.Incident {
	c.t.Helper()
	var even []load
	for id, version := range versions {
		c.register(service, id, version)
		even = append(even, load{id, 25, 0})
	}
	counters := make([]traffic.Counter, len(callers))
	const firstFailing = 12
	for n := 0; len(c.records()) == 0; n++ {
		if n > 2*firstFailing {
			c.t.Fatalf("no incident was recorded")
		}
		var reports []api.CallReport
		for caller, loads := range callers {
			if n <= firstFailing {
				count(&counters[caller], even)
			}
			if n >= firstFailing {
				count(&counters[caller], loads)
			}
			reports = append(reports, counters[caller].TakeReports("shop")...)
		}
		for n := range reports {
			reports[n].Period = registry.Duration(interval)
		}
		c.repeat(interval, reports...)
	}
	return &c.records()[0].Incident
}

func TestIncidentBlamesOnlyIfAnotherInstanceWorks(t *testing.T) {
	for name, test := range map[string]struct {
		callers   [][]load
		instances []string
		version   string
	}{
		"shared outage with skewed weights":        {callers: [][]load{{{"p1", 95, 95}, {"p2", 5, 5}}}},
		"shared outage with sticky traffic":        {callers: [][]load{{{"p1", 100, 100}}}},
		"shared outage of some routes":             {callers: [][]load{{{"p1", 190, 95}, {"p3", 10, 5}}}},
		"shared outage of some routes, and sticky": {callers: [][]load{{{"p1", 100, 30}}}},
		"shared outage that spares the routes of another zone": {
			callers: [][]load{{{"p1", 100, 100}}, {{"p2", 100, 0}}},
		},
		"shared outage with too few tries elsewhere": {callers: [][]load{{{"p1", 100, 5}, {"p3", 1, 0}}}},
		"shared outage in which a caller is lucky": {
			callers: [][]load{{{"p1", 100, 50}, {"p2", 2, 0}}, {{"p1", 100, 50}, {"p2", 2, 2}}},
		},
		"shared outage in which a caller of another version is lucky": {
			callers: [][]load{{{"p1", 100, 50}, {"p3", 2, 0}}, {{"p1", 100, 50}, {"p3", 2, 2}}},
		},

		"a broken instance": {
			callers:   [][]load{{{"p1", 25, 25}, {"p2", 25, 0}, {"p3", 25, 0}}},
			instances: []string{"p1"}, version: "1",
		},
		"a broken instance with most of the traffic": {
			callers: [][]load{{{"p1", 95, 95}, {"p2", 5, 0}}}, instances: []string{"p1"},
		},
		"a broken instance that the balancer avoids": {
			callers: [][]load{{{"p1", 2, 2}, {"p2", 98, 0}}}, instances: []string{"p1"},
		},
		"a broken instance beside stray failures": {
			callers: [][]load{{{"p1", 100, 50}, {"p2", 500, 1}}}, instances: []string{"p1"},
		},
		"a broken version with skewed weights": {
			callers:   [][]load{{{"p3", 95, 95}, {"p4", 5, 5}, {"p1", 100, 0}}},
			instances: []string{"p3", "p4"}, version: "2",
		},
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(c *cluster) {
				got := c.incidentOf(test.callers)
				if !slices.Equal(got.Instances, test.instances) || got.Version != test.version {
					t.Errorf("got the instances %q and the version %q, want %q and %q",
						got.Instances, got.Version, test.instances, test.version)
				}
			})
		})
	}
}

// Once the balancer has ejected an instance, most reports have no failure.
func TestInstanceIsBlamedAlthoughFewCallsFail(t *testing.T) {
	calls := api.ServiceCalls{
		Results:   map[api.Result]uint64{api.ResultSuccess: 709, api.ResultServerError: 11},
		Instances: []api.InstanceFailures{{ID: "p1", FailedTries: 11, SuccessesElsewhere: 150}},
	}
	if got := calls.OutlierInstances(); len(got) != 1 {
		t.Errorf("got the outliers %v, want p1", got)
	}

	// The same failures are no evidence if the instance has had nearly all of the traffic.
	calls.Instances[0].Successes = 700
	calls.Instances[0].SuccessesElsewhere = 9
	if got := calls.OutlierInstances(); got != nil {
		t.Errorf("got the outliers %v, want none", got)
	}
}
