package proxy

import (
	"net/http"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
)

// wantMetrics checks that the metrics have lines that begin with the given strings.
func (f *fixture) wantMetrics(lines ...string) {
	f.Helper()
	metrics := f.getDirectly("", "/metrics").body
	for _, line := range lines {
		if !strings.Contains(metrics, "\n"+line) {
			f.Errorf("the metrics lack %s:\n%s", line, metrics)
		}
	}
}

func TestMetrics(t *testing.T) {
	port := listen(t, "127.0.0.1:0")
	f := newFixture(t, func(c *Config) { c.Metrics = port })
	handler := failOnce(respondWith("paid"))
	f.instance("p1", handler)
	f.instance("p2", handler)
	f.get("http://payments/").want("paid")
	f.get("http://missing/")

	f.wantMetrics(
		`muster_proxy_requests_total{code="200",service="payments"} 1`,
		`muster_proxy_requests_total{code="503",service=""} 1`,
		`muster_proxy_errors_total{service="",type="destination_not_found"} 1`,
		`muster_proxy_request_duration_seconds_count{service="payments"} 1`,
		`muster_proxy_retries_total{service="payments"} 1`,
		`muster_proxy_connections 3`,
		`muster_proxy_cache_age_seconds `,
	)
	page := f.openWith(new(http.Transport), f.request(http.MethodGet, "http://"+port.Addr().String()+"/metrics", nil))
	problems, err := promlint.New(page.Body).Lint()
	if page.StatusCode != http.StatusOK || err != nil || len(problems) > 0 {
		t.Errorf("the port for metrics has returned %s with the problems %v and the error %v, want none", page.Status,
			problems, err)
	}
}

func TestOpenCircuitBreakerIsCounted(t *testing.T) {
	f := newFixture(t)
	f.register("payments", "dead", closedPort)
	eventually(t, "the event is counted", func() bool {
		f.get("http://payments/").wantError(http.StatusBadGateway, "connection_refused", "dead")
		return strings.Contains(f.getDirectly("", "/metrics").body,
			`muster_proxy_balancer_events_total{event="breaker open",service="payments"}`)
	})
	f.wantMetrics(`muster_proxy_retries_total{service="payments"}`)
}

func TestMetricsRefuseAForeignHost(t *testing.T) {
	port := listen(t, "127.0.0.1:0")
	f := newFixture(t, func(c *Config) { c.Metrics, c.AllowedHosts = port, []string{"own.example"} })
	for host, want := range map[string]int{"own.example": http.StatusOK, "page.example": http.StatusForbidden} {
		r := f.request(http.MethodGet, "http://"+port.Addr().String()+"/metrics", nil)
		r.Host = host
		if got := f.read(f.openWith(new(http.Transport), r)).StatusCode; got != want {
			t.Errorf("%s: got %d, want %d", host, got, want)
		}
	}
}
