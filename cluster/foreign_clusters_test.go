package cluster

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/testutil"
)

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
		if err := b.gossip.join(a.GossipAddr()); err == nil || !strings.Contains(err.Error(), errForeignCluster.Error()) {
			t.Errorf("gossip with the other cluster: %v, want %v", err, errForeignCluster)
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
		if a.raft.transport.AppendEntries(raft.ServerID(b.RaftID()), at.address(), request, new(raft.AppendEntriesResponse)) == nil {
			t.Error("the other cluster accepted a Raft message")
		}
		if b.Term() > 50 {
			t.Errorf("the other cluster has changed the term to %d", b.Term())
		}

		late := w.newNode("late", joining(a, b)).start()
		late.logs.waitFor(t, "finds nodes of two clusters")
		for i, n := range []*testNode{a, b} {
			if n.ClusterID() != ids[i] || len(n.raft.servers()) != 1 {
				t.Errorf("%s: cluster %s, before %s, servers %v", n.config.Name, n.ClusterID(), ids[i], n.raft.servers())
			}
		}
		if late.ClusterID() != "" {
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
				if err := g.join(nodes[0].address); err != nil {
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
