package cluster

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/testutil"
)

// waitForRemoval waits until the node knows that it was removed.
func (n *testNode) waitForRemoval() {
	n.t.Helper()
	testutil.Eventually(n.t, testTimeout, func() error {
		if n.Removed() == nil {
			return fmt.Errorf("%s does not know that it was removed", n.config.Name)
		}
		return nil
	})
	err := n.Removed()
	if !errors.Is(err, fault.ErrNotReady) || !strings.Contains(err.Error(), "was removed from cluster "+n.ClusterID()) {
		n.t.Errorf("got %v, want ErrNotReady with the cluster", err)
	}
	if _, ok := n.Age(); ok {
		n.t.Error("the removed node has an age")
	}
	if _, err := n.ReadIndex(testContext(n.t)); !errors.Is(err, fault.ErrNotReady) {
		n.t.Errorf("a linearizable read on the removed node: %v, want ErrNotReady", err)
	}
}

func TestNodeLearnsAfterARestartThatItWasRemoved(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		leader := c.leader()
		gone := c.others(leader)[0]
		gone.stop()
		if _, err := leader.RemoveNode(testContext(t), gone.RaftID(), false, ""); err != nil {
			t.Fatal(err)
		}
		term := leader.Term()
		gone.start()
		gone.waitForRemoval()
		if leader.Term() != term || !leader.IsLeader() {
			t.Errorf("the removed node caused an election: term %d, before %d", leader.Term(), term)
		}
	})
}
