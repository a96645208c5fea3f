package main

import (
	"context"
	"crypto/tls"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/cmd/muster/internal/nodeadmin"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/server"
)

// test/interop has the same checks with promtool and Prometheus, also of labels and queries.
func TestMetricsOfANode(t *testing.T) {
	families, err := startSecureNode(t).Gather()
	if err != nil {
		t.Fatal(err)
	}
	exists := map[string]bool{}
	for _, family := range families {
		exists[family.GetName()] = true
	}

	t.Run("follow the conventions", func(t *testing.T) {
		problems, err := promlint.NewWithMetricFamilies(families).Lint()
		if err != nil || len(problems) > 0 {
			t.Errorf("got %v, %v, want no problems", problems, err)
		}
		for name := range exists {
			if strings.HasPrefix(name, "muster_") && exists[name+"_total"] {
				t.Errorf("%s and %[1]s_total have the same name in OpenMetrics, want different ones", name)
			}
		}
	})
	t.Run("are documented", func(t *testing.T) {
		document := readRepositoryFile(t, "docs/reference/metrics.md")
		for name := range exists {
			if strings.HasPrefix(name, "muster_") && !strings.Contains(document, "| `"+name+"` |") {
				t.Errorf("%s is missing in docs/reference/metrics.md", name)
			}
		}
	})
	t.Run("include all that deploy uses", func(t *testing.T) {
		sync := prometheus.NewRegistry()
		sync.MustRegister(registrar.NewLoop(nil).Metrics()...)
		ofSync, err := sync.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, family := range ofSync {
			exists[family.GetName()] = true
		}

		names, suffix := regexp.MustCompile(`\b(muster|process|go)_\w+`), regexp.MustCompile(`_(bucket|count|sum)$`)
		for _, file := range []string{"deploy/prometheus/alerts.yml", "deploy/grafana/muster.json"} {
			for _, name := range names.FindAllString(readRepositoryFile(t, file), -1) {
				ofProxy := strings.HasPrefix(name, "muster_proxy_") || name == "muster_service" // a label
				// Package http checks these.
				ofServices := strings.HasPrefix(name, "muster_service_")
				if !exists[suffix.ReplaceAllString(name, "")] && !ofProxy && !ofServices {
					t.Errorf("%s uses %s, which does not exist", file, name)
				}
			}
		}
	})
}

// startSecureNode runs muster server with a real node until the test ends.
// It returns the metrics after the node has served a request.
func startSecureNode(t *testing.T) prometheus.Gatherer {
	t.Helper()
	var config server.Config
	urls := make(chan string, 1)
	p := program{environ: os.Environ}
	p.startNode = func(ctx context.Context, c server.Config) (nodeadmin.RunningServer, error) {
		defer close(urls)
		config, config.BootstrapDelay = c, 0
		n, err := nodeadmin.StartNode(ctx, config)
		if err == nil {
			urls <- n.URL()
		}
		return n, err
	}
	dir := testutil.NewPKI(t) + "/n1"
	command := startCLI(t, p, serverLine(t), "--tls-dir", dir)
	t.Cleanup(func() { command.stop(exitOK) })
	caPool, err := auth.OpenCAPool(dir + "/" + auth.CAFile)
	if err != nil {
		t.Fatal(err)
	}
	client := http.Client{
		Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: caPool.Get()}, DisableKeepAlives: true},
	}
	response, err := client.Get(<-urls + api.PathHealthz)
	if err != nil {
		t.Fatal(err)
	}
	_ = response.Body.Close()
	return config.Metrics
}

func readRepositoryFile(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile("../../" + path)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}
