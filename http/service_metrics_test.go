package http

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"github.com/musterhq/muster/api"
)

// reportCallsTo reports 600 calls in the last minute to each service. A quarter of them have failed.
func (f *fixture) reportCallsTo(services ...string) {
	f.Helper()
	for _, service := range services {
		f.call("POST", api.PathHeartbeats,
			fmt.Sprintf(`{"calls": [{"from": "web", "to": %q, "period": "1m", "count": 600, "failed": 150,
			"latencies": [{"up_to": "1s", "count": 600}], "retries": 600,
			"tries": [{"result": "success", "count": 450}, {"result": "5xx", "count": 750}]}]}`, service)).
			wantStatus(200)
	}
}

// wantServiceMetrics compares the samples whose lines contain a text.
func (f *fixture) wantServiceMetrics(text string, want []string, headers ...string) {
	f.Helper()
	var got []string
	for line := range strings.Lines(f.get(api.PathServiceMetrics, headers...).wantStatus(200).Body.String()) {
		if !strings.HasPrefix(line, "#") && strings.Contains(line, text) {
			got = append(got, strings.TrimSpace(line))
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		f.Errorf("samples with %q (-want +got):\n%s", text, diff)
	}
}

func TestServiceMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		for _, id := range []string{"a", "b", "c", "d", "e", "f"} {
			f.put("Payments", id, minimalInstance)
		}
		for _, id := range []string{"a", "b", "c"} {
			f.call("PUT", api.PathInstance("payments", id)+"/health", `{"status": "unhealthy"}`).wantStatus(200)
		}
		f.call("PUT", api.PathInstance("payments", "a")+"/maintenance", `{"enabled": true}`).wantStatus(200)
		f.reportCallsTo("payments", "invented")
		f.wantServiceMetrics("", []string{
			`muster_service_condition{cause="calls_failing",condition="degraded",service="payments"} 1`,
			`muster_service_instances{service="payments",status="healthy"} 3`,
			`muster_service_instances{service="payments",status="unhealthy"} 2`,
			`muster_service_instances{service="payments",status="unknown"} 0`,
			`muster_service_instances{service="payments",status="maintenance"} 1`,
			`muster_service_calls_per_second{service="payments"} 10`,
			`muster_service_failed_calls_per_second{service="payments"} 2.5`,
			`muster_service_retry_ratio{service="payments"} 0.5`,
			`muster_service_call_p99_seconds{service="payments"} 1`,
			`muster_service_calls_missing_nodes 0`,
		})
	})
}

func TestServiceMetricsSaySinceWhenAServiceIsServedFromAnotherSite(t *testing.T) {
	f := newFixture(t)
	const copySince = `{"address": "127.0.0.1", "port": 80, "metadata": {"muster.since": "1970-01-01T00:00:%dZ"}}`
	f.put("search", "cluster:west:a-0123abcd", fmt.Sprintf(copySince, 20))
	f.put("search", "cluster:west:b-0123abcd", fmt.Sprintf(copySince, 10))
	f.put("redis", "cluster:1:6379", minimalInstance)
	f.wantServiceMetrics("failover_timestamp", []string{
		`muster_service_failover_timestamp_seconds{service="search",site="west"} 10`,
	})
}

func TestServiceMetricsFollowTheConventionsAndIncludeAllThatAreUsed(t *testing.T) {
	f := newReadFixture(t)
	f.reportCallsTo("payments")
	f.startRollout("payments")
	f.put("search", "cluster:west:a-0123abcd", minimalInstance)
	body := f.get(api.PathServiceMetrics).wantStatus(200).Body.String()
	if problems, err := promlint.New(strings.NewReader(body)).Lint(); err != nil || len(problems) > 0 {
		t.Errorf("got %v, %v, want no problems", problems, err)
	}
	for _, file := range []string{
		"deploy/prometheus/alerts.yml", "deploy/grafana/muster.json", "docs/reference/metrics.md",
	} {
		content, err := os.ReadFile("../" + file)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range regexp.MustCompile(`\bmuster_service_\w+`).FindAllString(string(content), -1) {
			if !strings.Contains(body, "# TYPE "+name+" gauge") {
				t.Errorf("%s uses %s, which does not exist", file, name)
			}
		}
	}
}

func TestServiceMetricsShowARemovedServiceForAnHourOrWhileItIsCalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newReadFixture(t)
		time.Sleep(2 * time.Hour)
		f.call("DELETE", instance1, "")
		shown := []string{`muster_service_instances{service="payments",status="healthy"} 0`}
		time.Sleep(59 * time.Minute)
		f.wantServiceMetrics(`"healthy"`, shown)
		time.Sleep(2 * time.Minute)
		f.wantServiceMetrics("payments", nil)
		f.reportCallsTo("payments")
		f.wantServiceMetrics(`"healthy"`, shown)
		f.register("payments", "payments-1")
		f.wantServiceMetrics(`"healthy"`, []string{`muster_service_instances{service="payments",status="healthy"} 1`})
	})
}

func TestServiceMetricsShowACrashedServiceAsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		for _, service := range []string{"crashed", "stopped"} {
			f.register(service, "a")
		}
		f.call("DELETE", api.PathInstance("crashed", "a")+"?exit_signal=SIGKILL", "").wantStatus(200)
		f.deregister("stopped", "a")
		down := []string{`muster_service_condition{cause="crashed",condition="down",service="crashed"} 1`}
		f.wantServiceMetrics("condition", down)
		time.Sleep(61 * time.Minute)
		f.wantServiceMetrics("condition", down)
		f.wantServiceMetrics(`"healthy"`, []string{`muster_service_instances{service="crashed",status="healthy"} 0`})
	})
}

func TestServiceMetricsShowOnlyReadableServices(t *testing.T) {
	f := newFixture(t, secure())
	for _, service := range []string{"payments", "orders"} {
		f.register(service, "a")
		f.register(service+"-old", "a")
		f.deregister(service+"-old", "a")
	}
	f.wantServiceMetrics(`"healthy"`, []string{
		`muster_service_instances{service="payments",status="healthy"} 1`,
		`muster_service_instances{service="payments-old",status="healthy"} 0`,
	}, f.token("prometheus", reads("pay*")).header)
}

func TestServiceMetricsNeedARecentState(t *testing.T) {
	f := newReadFixture(t)
	f.node.age = 6 * time.Second
	f.get(api.PathServiceMetrics).wantProblem(api.CodeTooStale)
}

func TestServiceMetricsCountInTheMemoryOfTheCaller(t *testing.T) {
	testNetwork(t, func(_ *testing.T, n *network) {
		for number := range 1000 {
			n.register(fmt.Sprint("service-", number), "a")
		}
		defer closeAll(n.stall(3, api.PathServiceMetrics, "A: b"))
		n.wantRefusals("request_memory", 2) // A client gets half of 8 MiB, and a scrape takes 2.6 MiB.
	}, withMemory(32<<20))
}
