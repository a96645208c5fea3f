package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/oklog/ulid/v2"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/testutil"
)

func TestThreeNodesFormACluster(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		id := c.nodes[0].ClusterID()
		for _, n := range c.nodes {
			if n.ClusterID() != id {
				t.Errorf("%s is in cluster %s, n1 in %s, want the same", n.config.Self.Name, n.ClusterID(), id)
			}
			if len(n.Voters()) != 3 {
				t.Errorf("%s has the voters %v, want 3", n.config.Self.Name, n.Voters())
			}
		}
		index := c.commit("hello")
		for _, n := range c.nodes {
			if err := n.machine.WaitForIndex(testContext(t), index); err != nil {
				t.Errorf("%s has not applied the entry: %v", n.config.Self.Name, err)
			}
		}
	})
}

func TestClustersOfOneAndTwoNodes(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1, 2} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			t.Parallel()
			simulate(t, func(t *testing.T, w *testNetwork) {
				c := w.startCluster(size)
				index := c.commit("hello")
				for _, n := range c.nodes {
					read, err := n.ReadIndex(testContext(t))
					if err != nil || read < index {
						t.Errorf("%s: read index %d (%v), committed %d", n.config.Self.Name, read, err, index)
					}
					if err := n.machine.WaitForIndex(testContext(t), index); err != nil {
						t.Errorf("%s: %v", n.config.Self.Name, err)
					}
				}
				leader := c.leader()
				leader.StepDown(testContext(t))
				leader.stop()
				for _, o := range c.others(leader) {
					// Its own address has changed.
					leader.config.Gossip.Join = append(leader.config.Gossip.Join, o.GossipAddr())
				}
				leader.move().start()
				if again := c.commit("again"); again <= index {
					t.Errorf("index %d after a restart, and %d before", again, index)
				}
			})
		})
	}
}

func TestNodesWithTheSameNameFormNoCluster(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		expect2 := func(c *Config) { c.Self.BootstrapExpect = 2 }
		first := w.newNode("twin", expect2).start()
		second := w.newNode("twin", joining(first), expect2).start()
		first.logs.WaitFor(t, `duplicate node name`)
		if len(first.logs.Lines("node-id")) == 0 {
			t.Error("the message does not name the setting")
		}
		for _, n := range []*testNode{first, second} {
			if n.ClusterID() != "" {
				t.Errorf("a node has voted for cluster %s, want none", n.ClusterID())
			}
		}
	})
}

func TestBootstrapContinuesAfterARestart(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		expect3 := func(c *Config) { c.Self.BootstrapExpect = 3 }
		first := w.newNode("n1", expect3).start() // The first node has the lowest id, so it forms the cluster.
		second := w.newNode("n2", joining(first), expect3).start()
		third := w.newNode("n3", joining(first), expect3).open()
		asked := make(chan struct{}, 100)
		third.Handle("bootstrap/vote", func(context.Context, []byte) ([]byte, error) {
			asked <- struct{}{}
			return nil, errors.New("not now")
		})
		if err := third.Start(); err != nil {
			t.Fatal(err)
		}
		select {
		case <-asked:
		case <-testContext(t).Done():
			t.Fatal("the third node was not asked for its vote")
		}
		clusterID := second.ClusterID()
		first.stop()
		third.stop()
		third.start()
		if clusterID == "" || first.ClusterID() != clusterID {
			t.Fatalf("the first node has voted for %q, the second for %q, want the same", first.ClusterID(), clusterID)
		}
		second.waitForReason(`without node "n1"`)

		joining(second)(&first.config)
		first.config.Self.BootstrapExpect = 3
		first.start()
		for _, n := range []*testNode{first, second, third} {
			if n.waitForCluster().ClusterID() != clusterID {
				t.Errorf("%s is in cluster %s, want %s", n.config.Self.Name, n.ClusterID(), clusterID)
			}
		}
	})
}

func TestBootstrapExcludesANodeThatVotedForAnotherCluster(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		expect2 := func(c *Config) { c.Self.BootstrapExpect = 2 }
		first := w.newNode("n1", expect2).start()
		second := w.newNode("n2", joining(first), expect2).open()
		elsewhere := ulid.Make().String()
		if err := second.receive("bootstrap/vote",
			voteFor(elsewhere, peer.Member{RaftID: "gone"}, second.Self())); err != nil {
			t.Fatal(err)
		}
		if err := second.Start(); err != nil {
			t.Fatal(err)
		}
		first.logs.WaitFor(t, `cannot bootstrap with node`)
		if len(first.logs.Lines("agreed to bootstrap cluster "+elsewhere)) == 0 {
			t.Error("the message does not name the other cluster")
		}
		if first.ClusterID() != "" {
			t.Error("the first node has voted before it asked the others")
		}
	})
}

func TestInvalidBootstrapVotesAreRejected(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		n := w.newNode("n1", func(c *Config) { c.Self.BootstrapExpect = 3 }).open()
		err := n.receive("bootstrap/vote", voteFor("x", peer.Member{RaftID: "another"}))
		if err == nil || n.ClusterID() != "" {
			t.Errorf("a vote for a cluster without this node: %v, want an error and no vote", err)
		}
		if err := n.receive("bootstrap/vote", 7); err == nil {
			t.Error("an unreadable vote was accepted")
		}
		if err := n.receive("bootstrap/can-vote", voteFor("x")); err != nil {
			t.Errorf("a node without a vote: %v", err)
		}
	})
}

func TestInitClusterFormsAClusterOfAllWaitingNodes(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		first := w.newNode("n1", func(c *Config) { c.Self.BootstrapExpect = 5 }).start()
		second := w.newNode("n2", joining(first)).start()
		replica := w.newNode("n3", joining(first), func(c *Config) { c.Self.NonVoter = true }).start()
		for _, n := range []*testNode{first, second, replica} {
			testutil.Eventually(t, testTimeout, func() error {
				if met := len(n.Gossip.Nodes()); met != 3 {
					return fmt.Errorf("%s has met %d nodes", n.config.Self.Name, met)
				}
				return nil
			})
		}
		second.RecordCluster("GONE", "127.0.9.9:7302")
		if _, err := second.InitCluster(testContext(t), false); !errors.Is(err, fault.ErrConflict) ||
			!strings.Contains(err.Error(), "GONE") || first.ClusterID() != "" {
			t.Errorf("a cluster beside one that a node has seen: %v, want a conflict that names GONE, and no vote", err)
		}
		formed, err := replica.InitCluster(testContext(t), true)
		if err != nil || len(formed.Voters) != 2 {
			t.Fatalf("voters %v, error %v, want 2", formed.Voters, err)
		}
		for _, n := range []*testNode{first, second, replica} {
			if got := n.waitForCluster().ClusterID(); got != formed.ID {
				t.Errorf("%s is in cluster %s, want %s", n.config.Self.Name, got, formed.ID)
			}
		}
		if _, err := second.InitCluster(testContext(t), true); !errors.Is(err, fault.ErrConflict) {
			t.Errorf("a member forms another cluster: %v, want ErrConflict", err)
		}
	})
}

// voteFor returns the request to vote for a new cluster.
func voteFor(clusterID string, voters ...peer.Member) any {
	return map[string]any{"cluster_id": clusterID, "voters": voters}
}
