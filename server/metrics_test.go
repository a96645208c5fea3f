package server

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/internal/testutil"
)

func TestRecommendedAlertsUseExistingMetrics(t *testing.T) {
	n := newTestNode(t, "n1")
	n.conf.Metrics, n.conf.TLSDir = prometheus.NewRegistry(), testutil.NewPKI(t)+"/n1"
	n.mustStart()
	families, err := n.conf.Metrics.Gather()
	if err != nil {
		t.Fatal(err)
	}
	exists := map[string]bool{"muster_memory_low": true} // of package main
	for _, family := range families {
		exists[family.GetName()] = true
	}
	document, err := os.ReadFile("../docs/operations.md")
	if err != nil {
		t.Fatal(err)
	}
	rules := 0
	for line := range strings.Lines(string(document)) {
		expression, found := strings.CutPrefix(strings.TrimSpace(line), "expr: ")
		if !found {
			continue
		}
		rules++
		for _, name := range regexp.MustCompile(`muster_\w+`).FindAllString(expression, -1) {
			if !exists[name] {
				t.Errorf("there is no metric %s for the alert %s", name, expression)
			}
		}
	}
	if rules == 0 {
		t.Error("there are no alerts")
	}
}
