package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/oklog/ulid/v2"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cluster/membership"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/clustertest"
)

// recoverNode recovers a stopped node, and returns the id of the new cluster.
func (n *testNode) recoverNode() (clusterID string) {
	n.t.Helper()
	time.Sleep(time.Millisecond) // The name of a snapshot has the time.
	r, err := membership.OpenRecovery(n.config.DataDir, n.logs.Logger())
	if err != nil {
		n.t.Fatal(err)
	}
	defer func() {
		if err := r.Close(); err != nil {
			n.t.Error(err)
		}
	}()
	clusterID, err = r.Recover(0, func(string) raft.FSM { return clustertest.NewMachine() })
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
		c.waitForServers(c.nodes, left.config.Self.Name+":voter")
		c.leader().commit("after")
		if got := left.commands(); !slices.Equal(got, []string{"before", "after"}) {
			t.Errorf("the recovered node has %v, want [before after]", got)
		}
		added := c.add("new").start().waitForCluster()
		c.waitForServers(c.nodes, left.config.Self.Name+":voter", "new:voter")
		if got := added.commands(); !slices.Equal(got, []string{"before", "after"}) {
			t.Errorf("the new node has %v, want [before after]", got)
		}
	})
}

// A node that has voted to form a cluster receives entries before it stores its membership, and may crash in between.
func TestRecoverANodeThatHasStoredOnlyItsVote(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		left, old := w.newNode("n1").open(), ulid.Make().String()
		if err := left.receive("bootstrap/vote", voteFor(old, left.Self())); err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(left.config.DataDir, "node.json")
		onlyVoted, err := os.ReadFile(path)
		if err := errors.Join(err, left.Start()); err != nil {
			t.Fatal(err)
		}
		c := &testCluster{t: t, network: w, nodes: []*testNode{left}}
		c.commit("before")
		left.stop()
		testutil.WriteFile(t, path, string(onlyVoted))
		recovered := left.recoverNode()
		left.start()
		c.leader().commit("after")
		if got := left.commands(); !slices.Equal(got, []string{"before", "after"}) {
			t.Errorf("the recovered node has %v, want [before after]", got)
		}
		if !api.IsRecoveredFrom(recovered, old) {
			t.Errorf("cluster %s was not recovered from %s", recovered, old)
		}
	})
}

func TestRecoverARemovedNode(t *testing.T) {
	needAddressChanges(t)
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		left := c.others(c.leader())[0]
		name := left.config.Self.Name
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
		const message = "not the data directory of a cluster member"
		_, err := membership.OpenRecovery(t.TempDir(), new(clustertest.Logs).Logger())
		if err == nil || !strings.Contains(err.Error(), message) {
			t.Errorf("an empty directory: %v, want %q", err, message)
		}
		n := w.newNode("n1", func(c *Config) { c.Self.BootstrapExpect = 3 }).start()
		n.stop()
		if _, err := membership.OpenRecovery(n.config.DataDir, n.logs.Logger()); err == nil ||
			!strings.Contains(err.Error(), message) {
			t.Errorf("a node that never had a cluster: %v, want %q", err, message)
		}
	})
}
