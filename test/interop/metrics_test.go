package interop

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

const (
	alertsFile    = "../../deploy/prometheus/alerts.yml"
	dashboardFile = "../../deploy/grafana/muster.json"

	dnsAddr         = "127.0.0.1:8600"
	proxyAddr       = "127.0.0.1:7380"
	proxyTCPAddr    = "127.0.0.1:7381"
	failingSyncAddr = "127.0.0.1:7390"
	siteSyncAddr    = "127.0.0.1:7391"
	prometheusAddr  = "127.0.0.1:9090"
)

func TestPromtoolAcceptsTheAlerts(t *testing.T) {
	promtool(t, nil, "check", "rules", alertsFile)
	promtool(t, nil, "test", "rules", "../../deploy/prometheus/alerts_test.yml")
}

func TestPromtoolAcceptsTheMetrics(t *testing.T) {
	for name, flags := range map[string][]string{"insecure": nil, "secure": {testcluster.Secure}} {
		t.Run(name, func(t *testing.T) {
			cluster := startWithTraffic(t, flags...)
			for _, base := range append(cluster.URLs(), "http://"+proxyAddr) {
				response, err := testcluster.Get(t.Context(), base+"/metrics")
				if err != nil || !bytes.Contains(response.Body, []byte("_requests_total{")) {
					t.Fatalf("%s: got %s, %v, want metrics of requests", base, response.Body, err)
				}
				if remarks := promtool(t, response.Body, "check", "metrics"); remarks != "" {
					t.Errorf("%s: got %s, want no remarks", base, remarks)
				}
			}
			testutil.Eventually(t, timeout, func() error {
				response, err := testcluster.Get(t.Context(), cluster.Leader().HTTP+"/metrics/services")
				if err != nil || !bytes.Contains(response.Body, []byte("_p99_seconds{")) {
					return errors.Join(err, fmt.Errorf("got %s, want metrics of calls", response.Body))
				}
				promtool(t, response.Body, "check", "metrics")
				return nil
			})
		})
	}
}

func promtool(t *testing.T, input []byte, args ...string) string {
	t.Helper()
	c := command(t, "promtool", args...)
	c.Stdin = bytes.NewReader(input)
	output, err := c.CombinedOutput()
	if err != nil {
		t.Fatalf("promtool %s: %v\n%s", strings.Join(args, " "), err, output)
	}
	return string(output)
}

// A misspelled metric or label is no error in Prometheus.
// So each query must also have a result, with the labels of its legend.
func TestPrometheusEvaluatesTheDashboardAndTheAlerts(t *testing.T) {
	cluster := startWithTraffic(t, testcluster.Secure)
	startOtherSite(t, cluster)
	startPrometheus(t, cluster)
	dashboard := readDashboard(t)
	// The queries have the variables as they are after the import: the only cluster, and "All" for the others.
	values := []string{"$__rate_interval", "5s", "$job", "muster"}
	for _, v := range dashboard.Templating.List {
		if v.AllValue != "" {
			values = append(values, "$"+v.Name, v.AllValue)
		}
	}
	variables := strings.NewReplacer(values...)
	for _, v := range dashboard.Templating.List {
		if v.Type == "query" {
			parts := regexp.MustCompile(`^label_values\((.+), (\w+)\)$`).FindStringSubmatch(v.Query)
			if parts == nil {
				t.Fatalf("the variable %s has the query %s, want label_values(series, label)", v.Name, v.Query)
			}
			awaitResult(t, variables.Replace(parts[1]), parts[2])
		}
	}
	for _, p := range dashboard.Panels {
		for _, target := range p.Targets {
			labels := submatches(`{{(\w+)}}`, target.LegendFormat)
			// It is empty while writes succeed.
			labels = slices.DeleteFunc(labels, func(l string) bool { return l == "reason" })
			awaitResult(t, variables.Replace(target.Expr), labels...)
		}
	}

	// The result of an alert is empty while all is well, but the series that it selects must exist.
	for _, expression := range alertExpressions(t) {
		if _, err := query(t, expression); err != nil {
			t.Error(err)
		}
		for _, selector := range submatches(`\b((?:muster_\w+|up)(?:{[^}]*})?)`, expression) {
			awaitResult(t, selector)
		}
	}
}

// The rules are unchanged, so this test takes about four minutes.
func TestPrometheusFiresTheAlertsOfServices(t *testing.T) {
	cluster := startWithTraffic(t, testcluster.Secure)
	west := startOtherSite(t, cluster)
	startPrometheus(t, cluster)
	awaitResult(t, `muster_service_failover_timestamp_seconds{service="search"}`)
	west.Kill()
	testcluster.Batch(t, cluster.Leader().HTTP, []string{
		`{"register": {"service": "expired", "id": "a", "address": "127.0.0.4", "port": 8080, ` +
			`"lease": {"ttl": "10s"}}}`,
		`{"register": {"service": "removed", "id": "a", "address": "127.0.0.4", "port": 8080}}`,
		// Its other instance comes and goes.
		`{"register": {"service": "orders", "id": "b", "address": "127.0.0.4", "port": 8080}}`,
	})
	testcluster.Batch(t, cluster.Leader().HTTP, []string{`{"deregister": {"service": "removed", "id": "a"}}`})

	// The alert for a failover looks back in steps of a minute.
	testutil.Eventually(t, 2*time.Minute, func() error {
		time.Sleep(time.Second)
		samples, err := query(t, `muster_service_instances{service="web"}[1h:1m]`)
		if len(samples) == 0 {
			return errors.Join(err, errors.New("no step has the service web"))
		}
		return nil
	})
	testcluster.Batch(t, cluster.Leader().HTTP, []string{`{"deregister": {"service": "web", "id": "a"}}`})

	checkAlerts := func() error {
		samples, err := query(t, `ALERTS{alertname=~"Muster(Service|Rollout|Sync).*", alertstate="firing"}`)
		var got []string
		for _, s := range samples {
			got = append(got, s.Metric["alertname"]+" "+s.Metric["service"])
		}
		slices.Sort(got)
		want := []string{
			"MusterRolloutFailed payments",
			"MusterServiceDown broken",
			"MusterServiceDown expired",
			"MusterServiceFailedOver web",
			"MusterServiceGone removed",
			"MusterServiceHighErrorRate broken",
			"MusterSyncSourceFailing ", // from Kubernetes
			"MusterSyncSourceFailing ", // from west
		}
		if !slices.Equal(got, want) {
			time.Sleep(time.Second) // leaves the CPUs to the other processes
			return errors.Join(err, fmt.Errorf("got the alerts %q, want %q", got, want))
		}
		return nil
	}
	testutil.Eventually(t, 5*time.Minute, checkAlerts)

	cluster.Leader().Kill()
	awaitResult(t, `min_over_time(muster_service_calls_missing_nodes[10s]) == 1`)
	must(t, checkAlerts())

	cluster.Leader().Kill() // The last node has no quorum, and refuses the scrapes.
	awaitResult(t, `max(max_over_time(up{job="muster-services"}[5s])) == 0`)
	must(t, checkAlerts())
}

func TestDashboardPanelsAreCompleteAndDoNotOverlap(t *testing.T) {
	const columns = 24
	owners, ids := map[[2]int]string{}, map[int]bool{}
	for _, p := range readDashboard(t).Panels {
		if p.Type != "row" && (p.Description == "" || p.FieldConfig.Defaults.Unit == "" || len(p.Targets) == 0) {
			t.Errorf("%s: want a description, a unit and a query", p.Title)
		}
		g := p.GridPos
		if ids[p.ID] || g.X+g.W > columns {
			t.Errorf("%s: want an id of its own and a place within %d columns", p.Title, columns)
		}
		ids[p.ID] = true
		for i := range g.W * g.H {
			cell := [2]int{g.X + i%g.W, g.Y + i/g.W}
			if other, taken := owners[cell]; taken {
				t.Fatalf("%s overlaps %s", p.Title, other)
			}
			owners[cell] = p.Title
		}
	}
}

type grafanaDashboard struct {
	Templating struct {
		List []struct{ Name, Type, Query, AllValue string }
	}
	Panels []struct {
		ID                       int
		Type, Title, Description string
		GridPos                  struct{ X, Y, W, H int }
		FieldConfig              struct{ Defaults struct{ Unit string } }
		Targets                  []struct{ Expr, LegendFormat string }
	}
}

func readDashboard(t *testing.T) (d grafanaDashboard) {
	t.Helper()
	content, err := os.ReadFile(dashboardFile)
	must(t, err)
	must(t, json.Unmarshal(content, &d))
	if len(d.Panels) == 0 {
		t.Fatal("the dashboard has no panels")
	}
	return d
}

func alertExpressions(t *testing.T) (expressions []string) {
	t.Helper()
	var file struct {
		Groups []struct{ Rules []struct{ Expr string } }
	}
	content, err := os.ReadFile(alertsFile)
	must(t, err)
	must(t, yaml.Unmarshal(content, &file))
	for _, group := range file.Groups {
		for _, rule := range group.Rules {
			expressions = append(expressions, rule.Expr)
		}
	}
	if len(expressions) == 0 {
		t.Fatal("there are no alerts")
	}
	return expressions
}

// submatches returns the first group of each match.
func submatches(pattern, text string) (found []string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		found = append(found, match[1])
	}
	return found
}

// startPrometheus starts a Prometheus that has the alerts, and scrapes a secure cluster and the proxy. It also starts
// and scrapes a sync whose source is down, and scrapes that of [startOtherSite].
func startPrometheus(t *testing.T, cluster *testcluster.Processes) {
	t.Helper()
	token := testcluster.CreateToken(t, cluster.Leader().HTTP, "prometheus",
		auth.Permissions{Metrics: true, Read: auth.Patterns{"*"}})
	alerts, err := filepath.Abs(alertsFile)
	must(t, err)
	config := filepath.Join(t.TempDir(), "prometheus.yml")
	testutil.WriteFile(t, config, fmt.Sprintf(`
global: {scrape_interval: 1s, evaluation_interval: 1s}
rule_files: [%q]
scrape_configs:
  - job_name: muster
    scheme: https
    tls_config: {ca_file: %q}
    authorization: {credentials: %q}
    static_configs: [{targets: [%s]}]
  - job_name: muster-services
    metrics_path: /metrics/services
    scheme: https
    tls_config: {ca_file: %[2]q}
    authorization: {credentials: %[3]q}
    static_configs: [{targets: [%[4]s]}]
  - job_name: proxy
    static_configs: [{targets: [%s]}]
  - job_name: muster-sync
    static_configs: [{targets: [%s, %s]}]
`, alerts, filepath.Join(cluster.Nodes[0].OperatorDir(), auth.CAFile), token.Secret,
		strings.ReplaceAll(strings.Join(cluster.URLs(), ", "), "https://", ""),
		proxyAddr, failingSyncAddr, siteSyncAddr))
	start(t, testcluster.Binary(t), "sync", "kubernetes", "prod", "--from", "http://127.0.0.1:1",
		"--metrics-addr", failingSyncAddr, "--addr", cluster.Leader().HTTP, "--tls-dir", cluster.Leader().OperatorDir())
	start(t, "prometheus", "--config.file", config, "--web.listen-address", prometheusAddr)
}

// startOtherSite starts a node with the services search and web, and a sync that copies them to a cluster.
// Only web also runs in that cluster.
func startOtherSite(t *testing.T, cluster *testcluster.Processes) *testcluster.Process {
	t.Helper()
	testcluster.Batch(t, cluster.Leader().HTTP, []string{
		`{"register": {"service": "web", "id": "a", "address": "127.0.0.4", "port": 8080}}`,
	})
	west := testcluster.StartProcesses(t, 1).Leader()
	testcluster.Batch(t, west.HTTP, []string{
		`{"register": {"service": "search", "id": "a", "address": "127.0.0.5", "port": 8080}}`,
		`{"register": {"service": "web", "id": "a", "address": "127.0.0.5", "port": 8080}}`,
	})
	start(t, testcluster.Binary(t), "sync", "cluster", "west", "--service", "search,web", "--from", west.HTTP,
		"--metrics-addr", siteSyncAddr, "--addr", cluster.Leader().HTTP, "--tls-dir", cluster.Leader().OperatorDir())
	return west
}

type sample struct {
	Metric map[string]string
	Value  [2]any // the time, and the value as a string
}

func query(t *testing.T, expression string) ([]sample, error) {
	var result struct {
		Status, Error string
		Data          struct{ Result []sample }
	}
	response, err := testcluster.Get(t.Context(),
		"http://"+prometheusAddr+"/api/v1/query?query="+url.QueryEscape(expression))
	if err == nil {
		err = response.Decode(&result)
	}
	if err == nil && result.Status != "success" {
		err = fmt.Errorf("%s: %s", expression, result.Error)
	}
	return result.Data.Result, err
}

// awaitResult waits until the result of an expression has a number with all labels.
func awaitResult(t *testing.T, expression string, labels ...string) {
	t.Helper()
	const found = "a number with the labels"
	await(t, fmt.Sprint(expression, " ", labels), found, func() string {
		samples, err := query(t, expression)
		for _, s := range samples {
			if s.Value[1] != "NaN" && !slices.ContainsFunc(labels, func(l string) bool { return s.Metric[l] == "" }) {
				return found
			}
		}
		return fmt.Sprint(samples, err)
	})
}

// startWithTraffic starts three nodes and a proxy, and calls them until the test ends. It returns after an election and
// a first call of each kind, because some series exist only from then on.
func startWithTraffic(t *testing.T, flags ...string) *testcluster.Processes {
	t.Helper()
	cluster := testcluster.StartProcesses(t, 3, append(flags, testcluster.StableLeader)...)
	former := cluster.Leader()
	former.Kill()
	cluster.Leader()
	former.AddFlags("--dns-addr=" + dnsAddr)
	former.Start()
	cluster.AwaitReady()

	listener, err := net.Listen("tcp", first+":8080")
	must(t, err)
	instance := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}
	go func() { _ = instance.Serve(listener) }()
	t.Cleanup(func() { _ = instance.Close() })
	testcluster.Batch(t, former.HTTP, []string{
		`{"register": {"service": "payments", "id": "a", "address": "` + first + `", "port": 8080,
			"checks": [{"type": "http", "interval": "1s", "timeout": "1s"}]}}`,
		// refuses connections
		`{"register": {"service": "broken", "id": "a", "address": "` + second + `", "port": 8080}}`,
	})
	rollBack(t, former.HTTP, "payments")

	proxy := []string{"proxy", "--addr", former.HTTP, "--listen", proxyAddr, "--tcp", proxyTCPAddr + "=payments"}
	if former.PKI != "" {
		proxy = append(proxy, "--tls-dir", former.OperatorDir(), "--identity", "proxy")
	}
	start(t, testcluster.Binary(t), proxy...)
	await(t, "a call through the proxy", "200", func() string { return callProxy(t.Context(), "payments") })

	testutil.Eventually(t, timeout, func() error { return sendTraffic(t.Context(), cluster.URLs()) })
	t.Cleanup(concurrent.Start(t.Context(), func(ctx context.Context) {
		for ctx.Err() == nil {
			_ = sendTraffic(ctx, cluster.URLs()) // A single failed call does not matter for the metrics.
		}
	}))
	return cluster
}

// rollBack begins a rollout of a service and aborts it. The abort is refused until the baseline is healthy.
func rollBack(t *testing.T, node, service string) {
	t.Helper()
	call := func(method, path, body string) {
		testutil.Eventually(t, timeout, func() error {
			response, err := testcluster.Do(t.Context(), method, node+"/v1/"+path, body)
			if err == nil && response.Status >= http.StatusMultipleChoices {
				err = fmt.Errorf("%s %s: got %s, want success", method, path, response.Body)
			}
			return err
		})
	}
	canary := "services/" + service + "/instances/canary"
	call(http.MethodPut, "policies/"+service, `{"auto_rollout": "1h"}`)
	call(http.MethodPut, canary, `{"address": "127.0.0.4", "port": 8080, "metadata": {"version": "2"}}`)
	call(http.MethodPost, "rollouts/"+service+"/abort", `{"version": "2"}`)
	call(http.MethodDelete, canary, "")
}

// sendTraffic makes one call of each kind. It returns an error if a call of a node's API has failed.
func sendTraffic(ctx context.Context, nodes []string) error {
	var errs []error
	for _, node := range nodes {
		for _, call := range [][3]string{
			{
				http.MethodPut, "/v1/services/orders/instances/a",
				`{"address": "127.0.0.4", "port": 8080, "lease": {"ttl": "30s"}}`,
			},
			{http.MethodPost, "/v1/services/orders/instances/a/heartbeat"},
			{http.MethodDelete, "/v1/services/orders/instances/a"},
			{http.MethodGet, "/v1/services/payments"},
			{http.MethodGet, "/v1/health/service/payments"},
			{http.MethodGet, "/v1/cluster/snapshot"},
		} {
			if response, err := testcluster.Do(ctx, call[0], node+call[1], call[2]); err != nil ||
				response.Status >= 300 {
				errs = append(errs, err,
					fmt.Errorf("%s %s: status %d, want success: %s", call[0], call[1], response.Status, response.Body))
			}
		}
		watching, cancel := context.WithTimeout(ctx, 100*time.Millisecond) // This also limits the rate of the calls.
		_, _ = testcluster.Get(watching, node+"/v1/watch?service=payments")
		<-watching.Done()
		cancel()
	}
	resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, dnsAddr)
	}}
	_, _ = resolver.LookupHost(ctx, "payments.service.muster.")
	for _, service := range []string{"payments", "broken", "unknown"} {
		callProxy(ctx, service)
	}
	_, _ = testcluster.Get(ctx, "http://"+proxyTCPAddr)
	return errors.Join(errs...)
}

// callProxy calls a service through the proxy, and returns the status or the error.
func callProxy(ctx context.Context, service string) string {
	request, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+proxyAddr, nil)
	request.Host = service
	response, err := testcluster.Send(request)
	if err != nil {
		return err.Error()
	}
	return fmt.Sprint(response.Status)
}
