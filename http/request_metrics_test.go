package http

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api/fault"
)

// metrics returns the values by name and labels, as /metrics shows them.
func (f *fixture) metrics() map[string]string {
	f.Helper()
	values := make(map[string]string)
	for line := range strings.Lines(f.get("/metrics").wantStatus(200).Body.String()) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), " "); ok && name != "#" {
			values[name] = value
		}
	}
	return values
}

func (f *fixture) wantMetrics(want map[string]string) {
	f.Helper()
	got := f.metrics()
	for name, value := range want {
		if got[name] != value {
			f.Errorf("%s is %q, want %s", name, got[name], value)
		}
	}
}

func TestStateMetrics(t *testing.T) {
	f := newPaymentsFixture(t)
	f.node.age = 250 * time.Millisecond
	f.wantMetrics(map[string]string{
		"muster_registry_instances": "6", "muster_registry_services": "1", "muster_applied_index": "8",
		"muster_read_age_seconds": "0.25", "muster_ready": "1", "muster_http_requests_in_flight": "1",
	})
	f.node.cutOff = fault.ErrNoLeader
	f.wantMetrics(map[string]string{"muster_ready": "0"})
}

func TestLongPollsAreCountedButHaveNoDuration(t *testing.T) {
	f := newPaymentsFixture(t)
	for _, query := range []string{"", "?min_index=1", "?index=1", "?wait=1ms&index=1"} {
		f.get("/v1/services/payments" + query).wantStatus(200)
	}
	f.wantMetrics(map[string]string{
		`muster_http_requests_total{code="200",method="GET",route="discover"}`:      "4",
		`muster_http_request_duration_seconds_count{method="GET",route="discover"}`: "2",
	})
}

func TestConsulQueriesThatBlockOnAHashHaveNoDuration(t *testing.T) {
	f := newFixture(t)
	f.get("/v1/agent/service/web").wantStatus(404)
	f.get("/v1/agent/service/web?hash=1").wantStatus(404)
	f.wantMetrics(map[string]string{
		`muster_http_requests_total{code="404",method="GET",route="consul_agent"}`:      "2",
		`muster_http_request_duration_seconds_count{method="GET",route="consul_agent"}`: "1",
	})
}

func TestClientsCannotCreateTimeSeries(t *testing.T) {
	f := newFixture(t)
	for n := range 50 {
		f.get(fmt.Sprintf("/v1/services/invented-%d", n))
		f.get(fmt.Sprintf("/invented/%d", n))
		f.call(fmt.Sprintf("INVENTED%d", n), "/healthz", "")
	}
	f.wantMetrics(map[string]string{
		`muster_http_requests_total{code="404",method="GET",route="discover"}`:    "50",
		`muster_http_requests_total{code="404",method="GET",route="unmatched"}`:   "50",
		`muster_http_requests_total{code="405",method="other",route="unmatched"}`: "50",
	})
	for name := range f.metrics() {
		if strings.Contains(strings.ToLower(name), "invented") {
			t.Errorf("a client created the time series %s; want only labels that the server chooses", name)
		}
	}
}
