package cluster

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/gossip"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/testutil"
)

// withoutDisk starts a node again that has lost its disk, at the same addresses.
func (n *testNode) withoutDisk(change func(*Config)) *testNode {
	n.t.Helper()
	n.stop()
	n.config.DataDir = n.t.TempDir()
	change(&n.config)
	return n.start()
}

// waitForReason waits until the node says why it has no cluster.
func (n *testNode) waitForReason(text string) {
	n.t.Helper()
	testutil.Eventually(n.t, testTimeout, func() error {
		if got := n.WaitsFor(); !strings.Contains(got, text) {
			return fmt.Errorf("%s says %s", n.config.Self.Name, got)
		}
		return nil
	})
}

// Most nodes of a cluster lose their disks, and two that have all the data can't elect a leader. An empty cluster
// beside them would take their place.
func TestNodesWithoutDisksFormNoClusterBesideOthers(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		c.add("n4").start()
		c.add("n5").start()
		c.waitForServers(c.nodes, "n1:voter", "n2:voter", "n3:voter", "n4:voter", "n5:voter")
		index := c.commit("data")
		lost, left := c.nodes[:3], c.nodes[3:]
		for _, n := range left {
			if err := n.machine.WaitForIndex(testContext(t), index); err != nil {
				t.Fatal(err)
			}
		}
		for _, n := range lost {
			n.stop()
		}
		firstFlags := func(c *Config) {
			c.Self.BootstrapExpect, c.Membership.BootstrapDelay, c.Gossip.Join = 3, 5*time.Second, nil
			for _, n := range lost {
				c.Gossip.Join = append(c.Gossip.Join, n.GossipAddr())
			}
		}
		for _, n := range lost {
			n.withoutDisk(firstFlags)
		}
		for _, n := range lost {
			n.logs.WaitFor(t, "detected an existing cluster")
		}

		// The operator stops the last nodes that have the data.
		// The others know that without gossip, even after a restart.
		for _, n := range left {
			n.stop()
		}
		for _, n := range lost {
			n.stop()
			n.config.Membership.BootstrapDelay = 0
			n.start()
		}
		for _, n := range lost {
			n.waitForReason("muster help cluster init")
			testutil.Eventually(t, testTimeout, func() error {
				if met := len(n.Gossip.Nodes()); met != 3 {
					return fmt.Errorf("%s has met %d nodes", n.config.Self.Name, met)
				}
				return nil
			})
			if _, err := n.InitCluster(testContext(t), false); !errors.Is(err, fault.ErrConflict) {
				t.Errorf("%s forms a cluster: %v, want ErrConflict", n.config.Self.Name, err)
			}
			if id := n.ClusterID(); id != "" {
				t.Errorf("%s is in cluster %s, want none", n.config.Self.Name, id)
			}
		}

		// They join the new cluster that is recovered from the old one, when the join addresses of one of them lead
		// there.
		recovered := left[0].recoverNode()
		left[0].start()
		left[1].withoutDisk(func(*Config) {})
		lost[0].stop()
		joining(left[0])(&lost[0].config)
		lost[0].start()
		for _, n := range c.nodes {
			if id := n.waitForCluster().ClusterID(); id != recovered {
				t.Errorf("%s is in cluster %s, want %s", n.config.Self.Name, id, recovered)
			}
			if err := n.machine.WaitForIndex(testContext(t), index); err != nil {
				t.Errorf("%s does not have the data: %v", n.config.Self.Name, err)
			}
		}
	})
}

// The old cluster keeps contacting the address of its lost node, by Raft and by gossip.
// Names do not tell the nodes apart.
func TestNewNodesDoNotJoinTheClusterThatHadTheirAddress(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		old := w.startCluster(3)
		lost := old.nodes[0] // The others have it in their join addresses.
		lost.stop()
		old.nodes = old.nodes[1:]
		c := &testCluster{t: t, network: w}
		for _, name := range []string{"n1", "n2", "n3"} {
			n := c.add(name, func(c *Config) {
				c.Self.BootstrapExpect, c.Membership.BootstrapDelay = 3, 15*time.Second
			})
			if name == "n1" {
				n.host = lost.host
			}
			n.start()
		}
		time.Sleep(40 * time.Second)
		for _, n := range c.nodes {
			if id := n.ClusterID(); id != "" {
				t.Fatalf("the new node %s is in cluster %s, want none", n.config.Self.Name, id)
			}
			n.waitForReason("previously discovered cluster " + lost.ClusterID())
		}
		waitForAlive(t, []*gossip.Gossip{old.nodes[0].Gossip, old.nodes[1].Gossip}, 2, 2)

		if _, err := c.nodes[0].InitCluster(testContext(t), true); err != nil {
			t.Fatal(err)
		}
		if c.leader().ClusterID() == old.leader().ClusterID() || len(old.leader().Members()) != 3 {
			t.Errorf("the old cluster has the servers %v, want its own three", old.leader().Members())
		}
	})
}

// The first node of a cluster that has grown has neither --bootstrap-expect nor --join.
func TestFirstNodeWithoutItsDiskFormsNoClusterBesideOthers(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1)
		c.add("n2").start()
		c.waitForServers(c.nodes, "n1:voter", "n2:voter")
		first := c.nodes[0].withoutDisk(func(c *Config) { c.Membership.BootstrapDelay = 5 * time.Second })
		first.logs.WaitFor(t, "detected an existing cluster")
		first.waitForReason("but a member running on " + c.nodes[1].host)
		if id := first.ClusterID(); id != "" {
			t.Errorf("the node is in cluster %s, want none", id)
		}
	})
}

// Each side of a network partition may form a cluster.
func TestTwoClustersNeverMerge(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		a, b := w.newNode("a").start().waitForCluster(), w.newNode("b").start().waitForCluster()
		ids := []string{a.ClusterID(), b.ClusterID()}
		if ids[0] == ids[1] {
			t.Fatalf("both clusters have the id %s", ids[0])
		}
		testutil.Eventually(t, testTimeout, func() error {
			if a.Gossip.Self().ClusterID == "" || b.Gossip.Self().ClusterID == "" {
				return errors.New("gossip does not have the cluster ids yet")
			}
			return nil
		})
		if err := b.Gossip.Join(a.GossipAddr()); err == nil ||
			!strings.Contains(err.Error(), "not a member of this cluster") {
			t.Errorf("gossip with the other cluster: %v, want a refusal", err)
		}
		for _, n := range []*testNode{a, b} {
			n.logs.WaitFor(t, "ignoring gossip from a node of another cluster")
			if met := n.Gossip.Nodes(); len(met) != 1 {
				t.Errorf("gossip of %s knows %v, want only itself", n.config.Self.Name, met)
			}
		}

		at := peer.Member{RaftID: b.RaftID(), Name: "b", PeerAddr: b.PeerAddr()}
		err := a.callAt(at)
		if err == nil || !strings.Contains(err.Error(), "receiver is in cluster "+ids[1]) {
			t.Errorf("a call from the other cluster: %v, want a refusal that names the cluster", err)
		}
		if a.connectRaft(at) == nil {
			t.Error("the other cluster accepted a Raft connection")
		}

		late := w.newNode("late", joining(a, b)).start()
		late.logs.WaitFor(t, "two different clusters")
		for i, n := range []*testNode{a, b} {
			if n.ClusterID() != ids[i] || len(n.Members()) != 1 {
				t.Errorf("%s: cluster %s, before %s, servers %v", n.config.Self.Name, n.ClusterID(), ids[i],
					n.Members())
			}
		}
		if late.JoinedCluster() != "" {
			t.Errorf("a new node joined cluster %s", late.ClusterID())
		}
	})
}

func TestGossipForgetsNodesOfOtherClusters(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		var nodes []*gossip.Gossip
		for range 3 {
			g := w.newGossipOnly().Gossip
			if len(nodes) > 0 {
				if err := g.Join(nodes[0].Self().GossipAddr); err != nil {
					t.Fatal(err)
				}
			}
			nodes = append(nodes, g)
		}
		waitForAlive(t, nodes, 3, 3, 3)
		nodes[0].SetCluster("first")
		nodes[1].SetCluster("second")
		waitForAlive(t, nodes, 2, 2, 3) // The third has no cluster yet.
		nodes[2].SetCluster("first")
		waitForAlive(t, nodes, 2, 1, 2)
	})
}

func waitForAlive(t *testing.T, of []*gossip.Gossip, want ...int) {
	t.Helper()
	for i, g := range of {
		testutil.Eventually(t, testTimeout, func() error {
			if got := g.Nodes(); len(got) != want[i] {
				return fmt.Errorf("%s knows %v, want %d nodes", g.Self().Name, got, want[i])
			}
			return nil
		})
	}
}
