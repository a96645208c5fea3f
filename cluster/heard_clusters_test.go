package cluster

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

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
		if got := n.finder.waitsFor(); !strings.Contains(got, text) {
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
			n.logs.waitFor(t, "this node has heard of a cluster")
		}

		// The operator stops the last nodes that have the data. The others know that without gossip, also after a restart.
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
			if _, _, err := n.InitCluster(testContext(t), false); !errors.Is(err, fault.ErrConflict) {
				t.Errorf("%s forms a cluster: %v, want ErrConflict", n.config.Name, err)
			}
			if id := n.identity.chosenCluster(); id != "" {
				t.Errorf("%s is in cluster %s, want none", n.config.Name, id)
			}
		}

		// They join the new cluster that is recovered from the old one.
		recovered := left[0].recoverNode()
		left[0].start()
		left[1].withoutDisk(func(*Config) {})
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

// The first node of a cluster that has grown has neither --bootstrap-expect nor --join.
func TestFirstNodeWithoutItsDiskFormsNoClusterBesideOthers(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1)
		c.add("n2").start()
		c.waitForServers(c.nodes, "n1:voter", "n2:voter")
		first := c.nodes[0].withoutDisk(func(c *Config) { c.BootstrapDelay = 5 * time.Second })
		first.logs.waitFor(t, "this node has heard of a cluster")
		first.waitForReason("a node of cluster " + c.nodes[1].ClusterID() + " runs on " + c.nodes[1].host)
		if id := first.identity.chosenCluster(); id != "" {
			t.Errorf("the node is in cluster %s, want none", id)
		}
	})
}
