package cluster

import (
	"fmt"
	"testing"
	"time"

	metrics "github.com/hashicorp/go-metrics"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/internal/testutil"
)

// exportMetrics returns a function that reads the exported values, with the sum for a histogram. Tests that call it are
// not parallel: the libraries have one destination per process.
func exportMetrics(t *testing.T) func() map[string]float64 {
	t.Helper()
	exported := prometheus.NewRegistry()
	if err := ExportRaftMetrics(exported); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(metrics.Shutdown)
	return func() map[string]float64 {
		families, err := exported.Gather()
		if err != nil {
			t.Fatal(err)
		}
		values := map[string]float64{}
		for _, f := range families {
			m := f.GetMetric()[0]
			values[f.GetName()] = m.GetHistogram().GetSampleSum() + m.GetCounter().GetValue() + m.GetGauge().GetValue()
		}
		return values
	}
}

// A metric stays 0 if an update of a library changes its key.
//
// Slow: three nodes form a cluster over real sockets, and wait for a snapshot.
func TestMetricsOfAllLibrariesAreExported(t *testing.T) {
	values := exportMetrics(t)
	c := loopback(t).startCluster(3, func(c *Config) { c.Raft.SnapshotThreshold = 1 })
	c.commit("x")
	for _, name := range []string{
		"muster_raft_commit_duration_seconds", "muster_raft_log_write_duration_seconds",
		"muster_raft_replication_duration_seconds",
		"muster_raft_apply_duration_seconds", "muster_raft_snapshot_duration_seconds",
		"muster_raft_heartbeat_timeouts_total",
	} {
		testutil.Eventually(t, testTimeout, func() error {
			if value := values()[name]; value <= 0 {
				return fmt.Errorf("%s is %v, want more than 0", name, value)
			}
			return nil
		})
	}
}

func TestLibraryMetricsHaveBaseUnits(t *testing.T) {
	values := exportMetrics(t)
	start := time.Now().Add(-time.Hour)
	metrics.MeasureSince([]string{"raft", "commitTime"}, start)
	metrics.MeasureSince([]string{"raft", "boltdb", "storeLogs"}, start)
	metrics.SetGauge([]string{"memberlist", "health", "score"}, 3)
	for name, want := range map[string]float64{
		"muster_raft_commit_duration_seconds": 3600, "muster_raft_log_write_duration_seconds": 3600,
		"muster_gossip_health_score": 3,
	} {
		if got := values()[name]; got < want || got > 2*want {
			t.Errorf("%s is %v, want about %v", name, got, want)
		}
	}
}
