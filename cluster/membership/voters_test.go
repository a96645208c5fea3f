package membership

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/testutil"
)

func TestNewNodeIsPromotedToVoter(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		index := c.leader().commit("before")
		added := c.add("n4").start().waitForCluster()
		c.waitForServers(c.nodes, "n1:voter", "n2:voter", "n3:voter", "n4:voter")
		if err := added.machine.WaitForIndex(testContext(t), index); err != nil {
			t.Errorf("the new voter does not have the log: %v", err)
		}
	})
}

func TestReadReplicaIsNeverPromoted(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1)
		replica := c.add("copy", func(c *Config) { c.NonVoter = true }).start().waitForCluster()
		c.add("n2").start().waitForCluster()
		c.waitForServers(c.nodes, "n1:voter", "n2:voter", "copy:nonvoter")
		if err := replica.machine.WaitForIndex(testContext(t), c.leader().commit("hello")); err != nil {
			t.Errorf("the replica does not follow the log: %v", err)
		}
		c.nodes[2].stop() // The replica must not replace it in the quorum.
		testutil.Eventually(t, testTimeout, func() error {
			if leader, _ := c.nodes[0].Leader(); leader != "" {
				return fmt.Errorf("%s is still the leader", leader)
			}
			return nil
		})
	})
}

// mostVoters returns the highest number of voters in the configurations in the log.
func (n *testNode) mostVoters() (most int) {
	n.t.Helper()
	log := n.raft.storage.Log()
	first, err1 := log.FirstIndex()
	last, err2 := log.LastIndex()
	if err := errors.Join(err1, err2); err != nil {
		n.t.Fatal(err)
	}
	for index := first; index <= last; index++ {
		var entry raft.Log
		if err := log.GetLog(index, &entry); err != nil {
			n.t.Fatal(err)
		}
		if entry.Type != raft.LogConfiguration {
			continue
		}
		voters := 0
		for _, s := range raft.DecodeConfiguration(entry.Data).Servers {
			if s.Suffrage == raft.Voter {
				voters++
			}
		}
		most = max(most, voters)
	}
	return most
}

func TestNewNodeTakesTheVoteOfADeadOneUntilItReturns(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		dead := c.others(c.leader())[0]
		others := c.others(dead)
		dead.stop()
		added := c.add("n4").start().waitForCluster()
		live := c.others(dead)
		c.waitForServers(live, c.serversWith(dead)...)
		if most := c.leaderOf(live...).mostVoters(); most > 3 {
			t.Errorf("meanwhile, the cluster had %d voters, one of them dead, want at most 3", most)
		}
		added.stop()
		c.commitOn(others, "two of three")
		added.start()
		dead.start()
		c.waitForServers(c.nodes, c.serversWith()...)
	})
}

// sinceResponse returns the time since this leader got a response from another node.
func (n *testNode) sinceResponse(other *testNode) time.Duration {
	n.contactTracker.mu.Lock()
	defer n.contactTracker.mu.Unlock()
	since := n.contactTracker.since
	if last, ok := n.contactTracker.statuses[raft.ServerID(other.RaftID())]; ok {
		since = last.at
	}
	return time.Since(since)
}

func TestNodeThatGossipReachesKeepsItsVote(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(4, func(c *Config) { c.DeadAfter = 3 * checkInterval })
		cut := c.others(c.leader())[0]
		others := c.others(cut)
		for _, n := range others {
			w.disconnect(n.config.Name, cut.config.Name)
		}
		testutil.Eventually(t, testTimeout, func() error {
			if elapsed := c.leaderOf(others...).sinceResponse(cut); elapsed < 2*cut.config.DeadAfter {
				return fmt.Errorf("the node has been disconnected for %s", elapsed)
			}
			return nil
		})
		if len(c.leaderOf(others...).raft.voters()) != 4 {
			t.Fatal("the node has lost its vote")
		}
		cut.stop()
		c.waitForServers(others, c.serversWith(cut)...)
	})
}

// Of five voters, two die and lose their votes, then a third one dies. One of them is removed by an operator while it is down.
func TestDeadVotersGetTheirVotesBackUnlessAnOperatorRemovedThem(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(5, func(c *Config) { c.DeadAfter = 3 * checkInterval })
		dead := c.others(c.leader())[:3]
		rest := slices.DeleteFunc(slices.Clone(c.nodes), func(n *testNode) bool { return slices.Contains(dead, n) })
		dead[0].stop()
		dead[1].stop()
		c.waitForServers(rest, c.serversWith(dead[:2]...)...)
		dead[2].stop()
		testutil.Eventually(t, testTimeout, func() error {
			if elapsed := c.leaderOf(rest...).sinceResponse(dead[2]); elapsed < 2*dead[2].config.DeadAfter {
				return fmt.Errorf("the node has been dead for %s", elapsed)
			}
			return nil
		})
		c.waitForServers(rest, c.serversWith(dead[:2]...)...)
		c.commitOn(rest, "two of three")

		removed := dead[0]
		if _, err := rest[0].RemoveNode(testContext(t), removed.config.Name, false, ""); err != nil {
			t.Fatal(err)
		}
		old := c.leaderOf(rest...)
		for _, n := range dead {
			n.start()
		}
		removed.waitForRemoval()
		c.nodes = c.others(removed)
		c.waitForServers(c.nodes, c.serversWith()...)
		if _, err := rest[0].TransferLeadership(testContext(t), ""); err != nil {
			t.Fatal(err)
		}
		c.waitForServers(c.nodes, c.serversWith()...)
		if c.leader() == old {
			t.Error("the leader is the same")
		}
	})
}

func TestAutopilotCanOnlyPromoteServers(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1)
		leader := c.leader()
		r := autopilotRaft{leader.raft.Raft, t.Context(), leader.membership}
		if r.RemoveServer(raft.ServerID(leader.RaftID()), 0, 0).Error() == nil {
			t.Error("autopilot can remove a server")
		}
		if r.AddVoter("gone", "n9/gone@127.0.0.1:1", 0, 0).Error() == nil || len(leader.raft.servers()) != 1 {
			t.Error("autopilot can add a server")
		}
	})
}

// The cluster is idle, so the snapshot is all that the node gets.
func TestNodeThatHasOnlyASnapshotIsPromoted(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1, func(c *Config) { c.TuneRaft = func(r *raft.Config) { r.TrailingLogs = 0 } })
		leader, n := c.leader(), c.add("n2")
		w.block("n1", "n2")
		n.start().waitForCluster()
		c.commitOn([]*testNode{leader}, "last")
		if err := leader.raft.Snapshot().Error(); err != nil {
			t.Fatal(err)
		}
		w.reconnect()
		c.waitForServers(c.nodes, "n1:voter", "n2:voter")
	})
}
