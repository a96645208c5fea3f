package consensus

import (
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/simnet"
)

// The only voter is elected immediately both when the cluster forms and after a restart.
func TestOnlyVoterIsElectedImmediately(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		n := w.newNode("n1", func(c *testConfig) {
			c.TuneRaft = func(r *raft.Config) { r.HeartbeatTimeout, r.ElectionTimeout = time.Hour, time.Hour }
		})
		for range 2 {
			n.start()
			n.must(n.Bootstrap([]peer.Member{n.peers.Self()}))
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
		if err := n.electOnlyVoter(); err != nil {
			t.Fatal(err)
		}
		if state := n.raft.State(); state != raft.Follower {
			t.Errorf("the node is a %s, want a follower", state)
		}
	})
}

// For Raft, a pause of the leader's process is the same as a time without responses.
func TestShortPauseCausesNoElection(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		leader := c.leader()
		term := leader.Term()
		for range 10 {
			for _, quality := range []simnet.Quality{{Delay: 300 * time.Millisecond, Jitter: 1}, simnet.Normal()} {
				for _, n := range c.others(leader) {
					w.SetQuality(n.host, leader.host, quality)
				}
				time.Sleep(time.Second)
			}
		}
		if !leader.IsLeader() || leader.Term() != term {
			t.Errorf("the node is a %s in term %d, want the leader in term %d", leader.RaftState(), leader.Term(), term)
		}
	})
}

// The old voters are lost before the third one has learned of the new ones.
func TestMajorityElectsALeaderThatOneOfThemDoesNotKnow(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		leader := c.leader()
		second, behind := c.others(leader)[0], c.others(leader)[1]
		behind.stop()
		for _, name := range []string{"n4", "n5"} {
			n := w.newNode(name).start()
			if err := leader.ChangeMember(testContext(t), raft.AddVoter, n.peers.Self()); err != nil {
				t.Fatal(err)
			}
			c.nodes = append(c.nodes, n)
		}
		c.commitOn(c.others(behind), "before")
		leader.stop()
		second.stop()
		time.Sleep(5 * time.Second) // A new voter that was elected between the two stops steps down.
		behind.start()
		c.commitOn([]*testNode{behind, c.nodes[3], c.nodes[4]}, "after")
	})
}
