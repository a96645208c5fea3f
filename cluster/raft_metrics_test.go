package cluster

import (
	"testing"

	armon "github.com/armon/go-metrics"
	metrics "github.com/hashicorp/go-metrics"
	"github.com/prometheus/client_golang/prometheus"
)

// Not parallel: the libraries have one destination per process.
func TestMetricsOfAllLibrariesAreExported(t *testing.T) {
	exported := prometheus.NewRegistry()
	if err := ExportRaftMetrics(exported); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(metrics.Shutdown)
	t.Cleanup(armon.Shutdown)
	loopback(t).startCluster(1).commit("x")
	families, err := exported.Gather()
	if err != nil {
		t.Fatal(err)
	}
	names := map[string]bool{}
	for _, f := range families {
		names[f.GetName()] = true
	}
	for _, want := range []string{"muster_raft_apply", "muster_raft_boltdb_storeLogs", "muster_memberlist_msg_alive"} {
		if !names[want] {
			t.Errorf("the metrics are %v, want %s among them", names, want)
		}
	}
}
