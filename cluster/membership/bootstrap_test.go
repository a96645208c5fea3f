package membership

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/oklog/ulid/v2"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/testutil"
)

func TestThreeNodesFormACluster(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		id := c.nodes[0].ClusterID()
		for _, n := range c.nodes {
			if n.ClusterID() != id {
				t.Errorf("%s is in cluster %s, n1 in %s, want the same", n.config.Name, n.ClusterID(), id)
			}
			if len(n.raft.voters()) != 3 {
				t.Errorf("%s has the voters %v, want 3", n.config.Name, n.raft.voters())
			}
		}
		index := c.commit("hello")
		for _, n := range c.nodes {
			if err := n.machine.WaitForIndex(testContext(t), index); err != nil {
				t.Errorf("%s has not applied the entry: %v", n.config.Name, err)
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
						t.Errorf("%s: read index %d (%v), committed %d", n.config.Name, read, err, index)
					}
					if err := n.machine.WaitForIndex(testContext(t), index); err != nil {
						t.Errorf("%s: %v", n.config.Name, err)
					}
				}
				leader := c.leader()
				leader.StepDown(testContext(t))
				leader.stop()
				for _, o := range c.others(leader) {
					leader.config.Join = append(leader.config.Join, o.GossipAddr()) // Its own address has changed.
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
		expect2 := func(c *Config) { c.BootstrapExpect = 2 }
		first := w.newNode("twin", expect2).start()
		second := w.newNode("twin", joining(first), expect2).start()
		first.logs.waitFor(t, `two nodes have the name`)
		if len(first.logs.lines("--node-id")) == 0 {
			t.Error("the message names no flag")
		}
		for _, n := range []*testNode{first, second} {
			if n.identity.ClusterID() != "" {
				t.Errorf("a node has voted for cluster %s, want none", n.identity.ClusterID())
			}
		}
	})
}

func TestBootstrapContinuesAfterARestart(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		expect3 := func(c *Config) { c.BootstrapExpect = 3 }
		first := w.newNode("n1", expect3).start() // The first node has the lowest id, so it forms the cluster.
		second := w.newNode("n2", joining(first), expect3).start()
		third := w.newNode("n3", joining(first), expect3).open()
		asked := make(chan struct{}, 100)
		stopped := make(chan struct{})
		third.Handle(callVote, func(ctx context.Context, request []byte) ([]byte, error) {
			select {
			case <-stopped:
				return peer.JSONHandler(third.handleVote)(ctx, request)
			default:
				asked <- struct{}{}
				return nil, errors.New("not now")
			}
		})
		if err := third.Start(); err != nil {
			t.Fatal(err)
		}
		select {
		case <-asked:
		case <-testContext(t).Done():
			t.Fatal("the third node was not asked for its vote")
		}
		clusterID := second.identity.ClusterID()
		first.stop()
		close(stopped)
		if clusterID == "" || first.identity.ClusterID() != clusterID {
			t.Fatalf("the first node has voted for %q, the second for %q, want the same", first.identity.ClusterID(), clusterID)
		}
		err := second.clusterSearch.tryFindCluster(t.Context())
		if _, waiting := errors.AsType[waitingError](err); !waiting || !strings.Contains(err.Error(), `node "n1"`) {
			t.Errorf("the second node does not wait for the first: %v", err)
		}

		joining(second)(&first.config)
		first.config.BootstrapExpect = 3
		first.start()
		for _, n := range []*testNode{first, second, third} {
			if n.waitForCluster().ClusterID() != clusterID {
				t.Errorf("%s is in cluster %s, want %s", n.config.Name, n.ClusterID(), clusterID)
			}
		}
	})
}

func TestBootstrapExcludesANodeThatVotedForAnotherCluster(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		expect2 := func(c *Config) { c.BootstrapExpect = 2 }
		first := w.newNode("n1", expect2).start()
		second := w.newNode("n2", joining(first), expect2).open()
		elsewhere := bootstrapVote{
			ClusterID: ulid.Make().String(), Servers: []Server{{RaftID: "gone", Name: "gone"}, {RaftID: second.RaftID()}},
		}
		if err := second.identity.vote(elsewhere); err != nil {
			t.Fatal(err)
		}
		if err := second.Start(); err != nil {
			t.Fatal(err)
		}
		first.logs.waitFor(t, `can't be part of a new cluster`)
		if len(first.logs.lines("voted to form cluster "+elsewhere.ClusterID)) == 0 {
			t.Error("the message does not name the other cluster")
		}
		if first.identity.ClusterID() != "" {
			t.Error("the first node has voted before it asked the others")
		}
	})
}

func TestInvalidBootstrapVotesAreRejected(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		n := w.newNode("n1", func(c *Config) { c.BootstrapExpect = 3 }).open()
		_, err := peer.JSONHandler(n.handleVote)(t.Context(), []byte(`{"cluster_id":"x","servers":[{"raft_id":"another"}]}`))
		if err == nil || n.identity.ClusterID() != "" {
			t.Errorf("a vote for a cluster without this node: %v, want an error and no vote", err)
		}
		if _, err := peer.JSONHandler(n.handleVote)(t.Context(), []byte(`{`)); err == nil {
			t.Error("an unreadable vote was accepted")
		}
		if _, err := peer.JSONHandler(n.handleCanVote)(t.Context(), []byte(`{}`)); err != nil {
			t.Errorf("a node without a vote: %v", err)
		}
	})
}

func TestInitClusterFormsAClusterOfAllWaitingNodes(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		first := w.newNode("n1", func(c *Config) { c.BootstrapExpect = 5 }).start()
		second := w.newNode("n2", joining(first)).start()
		replica := w.newNode("n3", joining(first), func(c *Config) { c.NonVoter = true }).start()
		for _, n := range []*testNode{first, second, replica} {
			testutil.Eventually(t, testTimeout, func() error {
				if met := len(n.gossip.aliveNodes()); met != 3 {
					return fmt.Errorf("%s has met %d nodes", n.config.Name, met)
				}
				return nil
			})
		}
		if !second.identity.recordCluster("GONE") {
			t.Fatal("the second node knows the cluster already")
		}
		if _, err := second.InitCluster(testContext(t), false); !errors.Is(err, fault.ErrConflict) ||
			!strings.Contains(err.Error(), "GONE") || first.identity.ClusterID() != "" {
			t.Errorf("a cluster beside one that a node has seen: %v, want a conflict that names GONE, and no vote", err)
		}
		formed, err := replica.InitCluster(testContext(t), true)
		if err != nil || len(formed.Voters) != 2 {
			t.Fatalf("voters %v, error %v, want 2", formed.Voters, err)
		}
		for _, n := range []*testNode{first, second, replica} {
			if got := n.waitForCluster().ClusterID(); got != formed.ID {
				t.Errorf("%s is in cluster %s, want %s", n.config.Name, got, formed.ID)
			}
		}
		if _, err := second.InitCluster(testContext(t), true); !errors.Is(err, fault.ErrConflict) {
			t.Errorf("a member forms another cluster: %v, want ErrConflict", err)
		}
	})
}

func TestMissingVotersAreExplained(t *testing.T) {
	t.Parallel()
	node := func(name string, expect int) gossipNode {
		return gossipNode{nodeMeta: nodeMeta{Name: name, BootstrapExpect: expect}}
	}
	voters := []gossipNode{node("n2", 3), node("n1", 3)}
	text := missingVoters(3, voters, append(voters, node("n4", 5))).Error()
	for _, want := range []string{"2 of the 3 expected voters have met (n1, n2)", `"n4" has --bootstrap-expect 5`} {
		if !strings.Contains(text, want) {
			t.Errorf("%q does not contain %q", text, want)
		}
	}
}
