package membership

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// recoverNode recovers a stopped node, and returns the id of the new cluster.
func (n *testNode) recoverNode() (clusterID string) {
	n.t.Helper()
	time.Sleep(time.Millisecond) // The name of a snapshot has the time.
	r, err := OpenRecovery(n.config.DataDir, n.logs.log())
	if err != nil {
		n.t.Fatal(err)
	}
	defer func() {
		if err := r.Close(); err != nil {
			n.t.Error(err)
		}
	}()
	clusterID, err = r.Recover(0, func(string) raft.FSM { return newTestMachine() })
	if err != nil {
		n.t.Fatal(err)
	}
	return clusterID
}

func TestRecoverOneNodeOfThree(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		left := c.others(c.leader())[0]
		old := left.ClusterID()
		if err := left.machine.WaitForIndex(testContext(t), c.leader().commit("before")); err != nil {
			t.Fatal(err)
		}
		for _, n := range c.nodes {
			n.stop()
		}
		for range 2 { // It can be repeated.
			if id := left.recoverNode(); id == old {
				t.Error("the cluster has the same id")
			}
		}
		left.start()
		c.nodes = []*testNode{left}
		c.waitForServers(c.nodes, left.config.Name+":voter")
		c.leader().commit("after")
		if got := left.machine.Entries(); !slices.Equal(got, []string{"before", "after"}) {
			t.Errorf("the recovered node has %v, want [before after]", got)
		}
		added := c.add("new").start().waitForCluster()
		c.waitForServers(c.nodes, left.config.Name+":voter", "new:voter")
		if got := added.machine.Entries(); !slices.Equal(got, []string{"before", "after"}) {
			t.Errorf("the new node has %v, want [before after]", got)
		}
	})
}

// A node that has voted to form a cluster receives entries before it stores its membership, and may crash in between.
func TestRecoverANodeThatHasStoredOnlyItsVote(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1)
		left := c.leader()
		old := left.ClusterID()
		left.commit("before")
		left.stop()
		if err := left.identity.change(func(rec *identityRecord) error {
			rec.ClusterID, rec.Vote = "", &bootstrapVote{ClusterID: old, Servers: []Server{left.directory.self}}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		left.recoverNode()
		left.start()
		c.leader().commit("after")
		if got := left.machine.Entries(); !slices.Equal(got, []string{"before", "after"}) {
			t.Errorf("the recovered node has %v, want [before after]", got)
		}
		if got := left.identity.get().RecoveredFrom; got != old {
			t.Errorf("the cluster was recovered from %q, want %s", got, old)
		}
	})
}

func TestRecoverARemovedNode(t *testing.T) {
	needAddressChanges(t)
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		left := c.others(c.leader())[0]
		name := left.config.Name
		if _, err := c.leader().RemoveNode(testContext(t), name, false, ""); err != nil {
			t.Fatal(err)
		}
		left.waitForRemoval()
		for _, n := range c.nodes {
			n.stop()
		}
		left.recoverNode()
		left.start()
		c.nodes = []*testNode{left}
		c.leader().commit("after")
		c.waitForServers(c.nodes, name+":voter")
	})
}

func TestRecoveryNeedsANodeOfACluster(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		const message = "no node of a cluster"
		_, err := OpenRecovery(t.TempDir(), new(logRecorder).log())
		if err == nil || !strings.Contains(err.Error(), message) {
			t.Errorf("an empty directory: %v, want %q", err, message)
		}
		n := w.newNode("n1", func(c *Config) { c.BootstrapExpect = 3 }).start()
		n.stop()
		if _, err := OpenRecovery(n.config.DataDir, n.logs.log()); err == nil || !strings.Contains(err.Error(), message) {
			t.Errorf("a node that never had a cluster: %v, want %q", err, message)
		}
	})
}
