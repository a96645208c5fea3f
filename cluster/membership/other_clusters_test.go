package membership

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/fault"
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
		if got := n.clusterSearch.waitsFor(); !strings.Contains(got, text) {
			return fmt.Errorf("%s says %s", n.config.Name, got)
		}
		return nil
	})
}

// Most nodes of a cluster lose their disks, and two that have all the data can't elect a leader. An empty cluster beside them
// would take their place.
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
			c.BootstrapExpect, c.BootstrapDelay, c.Join = 3, 5*time.Second, nil
			for _, n := range lost {
				c.Join = append(c.Join, n.GossipAddr())
			}
		}
		for _, n := range lost {
			n.withoutDisk(firstFlags)
		}
		for _, n := range lost {
			n.logs.waitFor(t, "this node has seen a cluster")
		}

		// The operator stops the last nodes that have the data. The others know that without gossip, even after a restart.
		for _, n := range left {
			n.stop()
		}
		for _, n := range lost {
			n.stop()
			n.config.BootstrapDelay = 0
			n.start()
		}
		for _, n := range lost {
			n.waitForReason("muster cluster init --force")
			testutil.Eventually(t, testTimeout, func() error {
				if met := len(n.gossip.aliveNodes()); met != 3 {
					return fmt.Errorf("%s has met %d nodes", n.config.Name, met)
				}
				return nil
			})
			if _, err := n.InitCluster(testContext(t), false); !errors.Is(err, fault.ErrConflict) {
				t.Errorf("%s forms a cluster: %v, want ErrConflict", n.config.Name, err)
			}
			if id := n.identity.ClusterID(); id != "" {
				t.Errorf("%s is in cluster %s, want none", n.config.Name, id)
			}
		}

		// They join the new cluster that is recovered from the old one, when the join addresses of one of them lead there.
		recovered := left[0].recoverNode()
		left[0].start()
		left[1].withoutDisk(func(*Config) {})
		lost[0].stop()
		joining(left[0])(&lost[0].config)
		lost[0].start()
		for _, n := range c.nodes {
			if id := n.waitForCluster().ClusterID(); id != recovered {
				t.Errorf("%s is in cluster %s, want %s", n.config.Name, id, recovered)
			}
			if err := n.machine.WaitForIndex(testContext(t), index); err != nil {
				t.Errorf("%s does not have the data: %v", n.config.Name, err)
			}
		}
	})
}

// The old cluster keeps contacting the address of its lost node, by Raft and by gossip. Names do not tell the nodes apart.
func TestNewNodesDoNotJoinTheClusterThatHadTheirAddress(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		old := w.startCluster(3)
		lost := old.nodes[0] // The others have it in their join addresses.
		lost.stop()
		old.nodes = old.nodes[1:]
		c := &testCluster{t: t, network: w}
		for _, name := range []string{"n1", "n2", "n3"} {
			n := c.add(name, func(c *Config) { c.BootstrapExpect, c.BootstrapDelay = 3, 15*time.Second })
			if name == "n1" {
				n.host = lost.host
			}
			n.start()
		}
		time.Sleep(40 * time.Second)
		for _, n := range c.nodes {
			if id := n.ClusterID(); id != "" {
				t.Fatalf("the new node %s is in cluster %s, want none", n.config.Name, id)
			}
			n.waitForReason("has seen cluster " + lost.ClusterID())
		}
		waitForAlive(t, []*gossip{old.nodes[0].gossip, old.nodes[1].gossip}, 2, 2)

		if _, err := c.nodes[0].InitCluster(testContext(t), true); err != nil {
			t.Fatal(err)
		}
		if c.leader().ClusterID() == old.leader().ClusterID() || len(old.leader().raft.servers()) != 3 {
			t.Errorf("the old cluster has the servers %v, want its own three", old.leader().raft.servers())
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
		first := c.nodes[0].withoutDisk(func(c *Config) { c.BootstrapDelay = 5 * time.Second })
		first.logs.waitFor(t, "this node has seen a cluster")
		first.waitForReason("A node of it runs on " + c.nodes[1].host)
		if id := first.identity.ClusterID(); id != "" {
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
			if a.gossip.localMeta().ClusterID == "" || b.gossip.localMeta().ClusterID == "" {
				return errors.New("gossip does not have the cluster ids yet")
			}
			return nil
		})
		if err := b.gossip.join(a.GossipAddr()); err == nil || !strings.Contains(err.Error(), errNotMember.Error()) {
			t.Errorf("gossip with the other cluster: %v, want %v", err, errNotMember)
		}
		for _, n := range []*testNode{a, b} {
			n.logs.waitFor(t, "gossip has found a node of another cluster")
			if met := n.gossip.aliveNodes(); len(met) != 1 {
				t.Errorf("gossip of %s knows %v, want only itself", n.config.Name, met)
			}
		}

		at := Server{RaftID: b.RaftID(), Name: "b", PeerAddr: b.PeerAddr()}
		_, err := a.port.Call(testContext(t), at.receiver(), callTerm, nil)
		if err == nil || !strings.Contains(err.Error(), "belongs to cluster "+ids[1]) {
			t.Errorf("a call from the other cluster: %v, want a refusal that names the cluster", err)
		}
		request := a.notifier.request(raft.Log{Index: 1, Term: a.Term() + 100})
		var response raft.AppendEntriesResponse
		if a.raft.transport.NetworkTransport.AppendEntries(raft.ServerID(b.RaftID()), at.address(), request, &response) == nil {
			t.Error("the other cluster accepted a Raft message")
		}
		if b.Term() > 50 {
			t.Errorf("the other cluster has changed the term to %d", b.Term())
		}

		late := w.newNode("late", joining(a, b)).start()
		late.logs.waitFor(t, "names nodes of two clusters")
		for i, n := range []*testNode{a, b} {
			if n.ClusterID() != ids[i] || len(n.raft.servers()) != 1 {
				t.Errorf("%s: cluster %s, before %s, servers %v", n.config.Name, n.ClusterID(), ids[i], n.raft.servers())
			}
		}
		if late.joinedCluster() != "" {
			t.Errorf("a new node joined cluster %s", late.ClusterID())
		}
	})
}

func TestGossipForgetsNodesOfOtherClusters(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		var nodes []*gossip
		for range 3 {
			m, _ := w.newGossipOnly()
			g := m.gossip
			if len(nodes) > 0 {
				if err := g.join(nodes[0].GossipAddr()); err != nil {
					t.Fatal(err)
				}
			}
			nodes = append(nodes, g)
		}
		waitForAlive(t, nodes, 3, 3, 3)
		nodes[0].updateMeta(func(m *nodeMeta) { m.ClusterID = "first" })
		nodes[1].updateMeta(func(m *nodeMeta) { m.ClusterID = "second" })
		waitForAlive(t, nodes, 2, 2, 3) // The third has no cluster yet.
		nodes[2].updateMeta(func(m *nodeMeta) { m.ClusterID = "first" })
		waitForAlive(t, nodes, 2, 1, 2)
	})
}

func waitForAlive(t *testing.T, of []*gossip, want ...int) {
	t.Helper()
	for i, g := range of {
		testutil.Eventually(t, testTimeout, func() error {
			if got := g.aliveNodes(); len(got) != want[i] {
				return fmt.Errorf("%s knows %v, want %d nodes", g.local.Name, got, want[i])
			}
			return nil
		})
	}
}

// After 'muster recover', the old nodes still spread that this node is a member of their cluster.
func TestNodeDoesNotForgetItselfBecauseOfItsFormerCluster(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		n := w.startCluster(1).leader()
		former := &memberlist.Node{Name: n.RaftID(), Meta: []byte(`{"c":"FORMER"}`)}
		if err := (memberFilter{n.gossip}).NotifyAlive(former); !errors.Is(err, errNotMember) {
			t.Errorf("the old metadata got the error %v, want errNotMember", err)
		}
		if self := n.Nodes(t.Context())[0]; self.GossipState != "alive" || self.HTTP == "" {
			t.Errorf("the node shows itself as %q at %q, want alive with an address", self.GossipState, self.HTTP)
		}
	})
}
