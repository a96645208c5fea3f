package calls

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/internal/client/outcome"
	"github.com/musterhq/muster/internal/lb/traffic"
	"github.com/musterhq/muster/registry"
)

func anyInstance(_, _ string, _ time.Time) bool { return true }

// caller counts calls to payments, and reports them to a monitor.
type caller struct {
	t       *testing.T
	counter traffic.Counter
	monitor *Monitor
	gone    string // an instance that has left
}

func (c *caller) call(times int, id, version string, status int) {
	i := &registry.Instance{ID: id, Metadata: map[string]string{"version": version}}
	for range times {
		c.counter.AddTry("payments", traffic.Try{
			Outcome:  outcome.OfResponse(&http.Response{StatusCode: status}).ForReport(),
			Instance: i, Latency: time.Duration(status) * time.Millisecond,
		})
		c.counter.AddCall("payments", time.Millisecond, status >= 500)
	}
}

// run reports at each interval, after a good call to p1. It returns the last summary.
func (c *caller) run(d time.Duration) api.ServiceCalls {
	for range d / callreport.MinReportInterval {
		c.call(1, "p1", "1.0", 200)
		time.Sleep(callreport.MinReportInterval)
		reports := c.counter.TakeReports("web")
		if err := callreport.Validate(reports); err != nil {
			c.t.Fatal(err)
		}
		c.monitor.Report("client", reports, 0)
	}
	return c.monitor.Calls(c.t.Context(), "", callreport.RecentWindow,
		func(_, id string, _ time.Time) bool { return id != c.gone }).Services[0]
}

func TestSummaryOfAService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &caller{t: t, monitor: NewMonitor(singleNode{})}
		time.Sleep(7 * time.Second) // The report is divided between two slots.
		c.call(14, "p1", "1.0", 200)
		c.call(4, "p2", "2.0", 500)
		c.call(1, "p2", "2.0", 404)
		c.counter.AddTry("payments", traffic.NoInstance())
		for range 5 {
			c.counter.AddTry("payments", traffic.Try{Retry: true}) // a hedged try that has lost
		}
		const ms = registry.Duration(time.Millisecond)
		type results = map[api.Result]uint64
		want := api.ServiceCalls{
			Service: "payments",
			Rate:    4, FailedRatio: 0.2, Failing: true, RetryRatio: 0.2, P99: ms,
			Results: results{"success": 15, "4xx": 1, "5xx": 4, "no_instance": 1},
			Versions: []api.VersionTries{
				{Version: "1.0", Tries: 15, TrafficRatio: 0.75, P99: 220 * ms, Results: results{"success": 15}},
				{
					Version: "2.0", Tries: 5, TrafficRatio: 0.25, FailedRatio: 0.8, Failing: true, P99: 560 * ms,
					Results: results{"4xx": 1, "5xx": 4},
				},
			},
			Instances: []api.InstanceFailures{
				{ID: "p2", FailedTries: 4, Cause: "status 500", SuccessesElsewhere: 1, SuccessesAtOtherVersions: 1},
			},
		}
		if diff := cmp.Diff(want, c.run(callreport.MinReportInterval)); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
		if got := c.run(callreport.RecentWindow + Step); got.FailedRatio != 0 || len(got.Instances) > 0 {
			t.Errorf("got %+v, want no failures after the window", got)
		}
	})
}

func TestAvoidedInstanceStaysFailing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &caller{t: t, monitor: NewMonitor(singleNode{})}
		check := func(d time.Duration, want string) {
			t.Helper()
			var got string
			if instances := c.run(d).Instances; len(instances) > 0 && instances[0].Failing {
				got = instances[0].ID + " is failing (" + instances[0].Cause + ")"
			}
			if got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		c.call(1, "p2", "1.0", 503)
		check(6*time.Minute, "p2 is failing (status 503)") // A caller may not try the instance again for minutes.
		c.gone = "p2"
		check(0, "")
		c.gone = ""
		c.call(1, "p2", "1.0", 200)
		check(3*callreport.MinReportInterval, "")
		c.call(1000, "p2", "1.0", 200)
		c.call(1, "p2", "1.0", 500)
		check(callreport.MinReportInterval, "")
		c.call(1, "p2", "1.0", 500)
		check(callreport.MinReportInterval, "p2 is failing (status 500)")
		check(11*time.Minute, "") // The counter has forgotten the instance.
	})
}

func TestInstanceIsAnOutlierOnlyIfAnotherWorks(t *testing.T) {
	for statusOfP3, want := range map[int]int{200: 1, 500: 0} {
		synctest.Test(t, func(t *testing.T) {
			c := &caller{t: t, monitor: NewMonitor(singleNode{})}
			c.call(95, "p2", "1.0", 500)
			c.call(5, "p3", "1.0", statusOfP3)
			calls := c.run(callreport.MinReportInterval)
			if got := calls.OutlierInstances(); len(got) != want || (want > 0 && got[0].ID != "p2") {
				t.Errorf("got the outliers %+v, want %d, which is p2", got, want)
			}
		})
	}
}

func TestTotalsOfNodesAreMerged(t *testing.T) {
	var totals []*total
	for age, cause := range []string{"timeout", "status 500"} {
		totals = append(totals,
			&total{Service: "a", Count: 1},
			&total{
				Service: "a", Name: "a1", Kind: kindInstance, Failed: 2, Cause: cause,
				Failing: age == 0, Newest: time.Duration(age),
			})
	}
	slices.Reverse(totals)
	encoded, _ := json.Marshal(totals)
	totals = nil
	_ = json.Unmarshal(encoded, &totals)
	got := summarize(query{Window: callreport.Window}, totals, anyInstance).Services[0].Instances
	if want := []api.InstanceFailures{
		{ID: "a1", FailedTries: 4, Cause: "timeout", Failing: true},
	}; !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestLatestFailuresOfAllNodesDecideWhetherAnInstanceIsFailing(t *testing.T) {
	healthyForAMinute := func(_, _ string, since time.Time) bool { return time.Since(since) < time.Minute }
	failedAgo := func(age time.Duration) total { return total{Failing: true, FailingAge: age} }
	for _, test := range []struct {
		nodes []total
		want  bool
	}{
		{[]total{failedAgo(time.Hour), failedAgo(time.Second)}, true},
		{[]total{failedAgo(time.Second), failedAgo(time.Hour)}, true},
		{[]total{{}, failedAgo(time.Hour), {}}, false},
		{[]total{failedAgo(time.Hour), failedAgo(0)}, true}, // A node of release 0.1 sends no age.
	} {
		merged := test.nodes[0]
		for _, other := range test.nodes[1:] {
			merged.merge(&other)
		}
		if got := summarizeInstances([]*total{&merged}, healthyForAMinute); (len(got) > 0) != test.want {
			t.Errorf("got %+v from %+v, want failing: %t", got, test.nodes, test.want)
		}
	}
}

func TestReportsOfManyVersionsStayValid(t *testing.T) {
	c := &caller{t: t}
	for n := range 1000 {
		c.call(1, fmt.Sprint("p", n), fmt.Sprint(n, strings.Repeat("ü", 400)), []int{200, 404, 500, 500}[n%4])
	}
	c.call(1, "p2", "", 500)
	r := c.counter.TakeReports("web")[0]
	var tries uint64
	for _, t := range r.Tries {
		tries += t.Count
	}
	if tries != r.Count || r.Instances[0].ID != "p2" {
		t.Errorf("got %d tries and %+v, want %d and p2 first", tries, r.Instances, r.Count)
	}
	m := NewMonitor(singleNode{})
	m.Report("client", []api.CallReport{r}, 0)
	if got := m.Calls(t.Context(), "", callreport.Window,
		anyInstance).Services[0].Versions; len(got) != maxVersions {
		t.Errorf("the summary has %d versions, want %d", len(got), maxVersions)
	}
	requests := traffic.Requests(slices.Repeat([]api.CallReport{r}, 100))
	for _, reports := range requests {
		if body, _ := json.Marshal(reports); len(body) >= 1<<20 || callreport.Validate(reports) != nil {
			t.Errorf("got %d bytes and the error %v, want a valid request", len(body), callreport.Validate(reports))
		}
	}
	if got := len(slices.Concat(requests...)); got != 100 {
		t.Errorf("the requests have %d reports, want 100", got)
	}
}

func TestHistogramsAddUp(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var got histogram
		var all []api.LatencyBucket
		for _, buckets := range rapid.SliceOf(rapid.SliceOf(rapid.IntRange(0, callreport.NumBuckets-1))).
			Draw(t, "reports") {
			var counts [callreport.NumBuckets]uint32
			for _, bucket := range buckets {
				counts[bucket]++
			}
			got.add(new(histogramOf(callreport.BucketsOf(&counts))), 1)
			all = append(all, callreport.BucketsOf(&counts)...)
		}
		if want := histogramOf(all); !cmp.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}
