package cluster

import (
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/raft"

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
