package cluster

import (
	"fmt"
	"testing"
	"time"

	armon "github.com/armon/go-metrics"
	metrics "github.com/hashicorp/go-metrics"
	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/internal/testutil"
)

// This holds when the cluster forms and after a restart.
func TestOnlyVoterIsElectedImmediately(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		n := w.newNode("n1", func(c *Config) {
			c.TuneRaft = func(r *raft.Config) { r.HeartbeatTimeout, r.ElectionTimeout = time.Hour, time.Hour }
		})
		for range 2 {
			n.start().waitForCluster()
			testutil.Eventually(t, testTimeout, func() error {
				if !n.IsLeader() {
					return fmt.Errorf("%s is not the leader", n.config.Name)
				}
				return nil
			})
			n.commit("entry")
			if got := n.raft.ReloadableConfig().HeartbeatTimeout; got != time.Hour {
				t.Errorf("the heartbeat timeout is %s afterwards, want 1h", got)
			}
			n.stop()
		}
	})
}

func TestOneOfSeveralVotersWaitsForHeartbeats(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		c.leader()
		for _, n := range c.nodes {
			n.stop()
		}
		n := c.nodes[0]
		n.config.TuneRaft = func(r *raft.Config) { r.HeartbeatTimeout, r.ElectionTimeout = time.Hour, time.Hour }
		n.start()
		if err := n.raft.electOnlyVoter(); err != nil {
			t.Fatal(err)
		}
		if state := n.raft.State(); state != raft.Follower {
			t.Errorf("the node is a %s, want a follower", state)
		}
	})
}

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
