package cluster

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/cluster/peer"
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
		replica := c.add("copy", func(c *Config) { c.Self.NonVoter = true }).start().waitForCluster()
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
	log := n.Member.config.Storage.Log()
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

// Gossip still reaches the node, which does not help Raft.
func TestVoterWithABlockedPeerPortIsReplaced(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		cut, added := c.others(c.leader())[0], c.add("n4")
		for _, n := range c.others(cut) {
			w.Disconnect(n.config.Self.Name, cut.config.Self.Name)
		}
		added.start()
		c.waitForServers(c.others(cut), c.serversWith(cut)...)
		if !c.leaderOf(c.others(cut)...).Gossip.Lists(cut.RaftID()) {
			t.Error("gossip has lost the node, so the test proves nothing")
		}
	})
}

func TestNodeThatCannotConnectToAVoterGetsNoVote(t *testing.T) {
	testutil.SkipSlowWithRace(t)
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		w.Block(c.others(c.leader())[0].config.Self.Name, "n4")
		added := c.add("n4").start()
		time.Sleep(time.Minute)
		c.waitForServers(c.nodes, c.serversWith(added)...)
		w.Reconnect()
		c.waitForServers(c.nodes, c.serversWith()...)
	})
}

// The next leader has not reached one voter for a long time, but the previous leader has.
func TestTimeWithoutAResponseCountsFromTheElection(t *testing.T) {
	testutil.SkipSlowWithRace(t)
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(5, func(c *Config) { c.Membership.DeadAfter = 20 * time.Second })
		next, other := c.others(c.leader())[0], c.others(c.leader())[1]
		w.Block(next.config.Self.Name, other.config.Self.Name)
		time.Sleep(testutil.ShortOr(25*time.Second, time.Minute)) // Both are longer than DeadAfter.
		if _, err := next.TransferLeadership(testContext(t), next.RaftID()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(15 * time.Second)
		if got := len(next.Voters()); got != 5 {
			t.Errorf("there are %d voters 15 s after the election, want 5", got)
		}
		c.waitForServers(c.others(other), c.serversWith(other)...)
	})
}

// Of five voters, two die and lose their votes, then a third one dies.
// One of them is removed by an operator while it is down.
func TestDeadVotersGetTheirVotesBackUnlessAnOperatorRemovedThem(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(5, func(c *Config) { c.Membership.DeadAfter = 3 * peer.StatusInterval })
		dead := c.others(c.leader())[:3]
		rest := slices.DeleteFunc(slices.Clone(c.nodes), func(n *testNode) bool { return slices.Contains(dead, n) })
		dead[0].stop()
		dead[1].stop()
		c.waitForServers(rest, c.serversWith(dead[:2]...)...)
		dead[2].stop()
		testutil.Eventually(t, testTimeout, func() error {
			if elapsed := c.leaderOf(rest...).
				Get(dead[2].RaftID()).FailingFor; elapsed < 2*dead[2].config.Membership.DeadAfter {
				return fmt.Errorf("the node has been dead for %s", elapsed)
			}
			return nil
		})
		c.waitForServers(rest, c.serversWith(dead[:2]...)...)
		c.commitOn(rest, "two of three")

		removed := dead[0]
		if _, err := rest[0].RemoveNode(testContext(t), removed.config.Self.Name, false, ""); err != nil {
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

// The cluster is idle, so the snapshot is all that the node gets.
func TestNodeThatHasOnlyASnapshotIsPromoted(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1, func(c *Config) {
			c.Raft.SnapshotThreshold, c.Raft.TuneRaft = 1, func(r *raft.Config) { r.TrailingLogs = 0 }
		})
		leader, n := c.leader(), c.add("n2")
		w.Block("n1", "n2")
		n.start().waitForCluster()
		c.commitOn([]*testNode{leader}, "last")
		time.Sleep(3 * time.Second) // The leader takes a snapshot.
		w.Reconnect()
		c.waitForServers(c.nodes, "n1:voter", "n2:voter")
		n.logs.WaitFor(t, "Installed remote snapshot")
	})
}
