package cluster

import (
	"errors"
	"slices"
	"testing"

	"github.com/musterhq/muster/api/fault"
)

func TestStepDown(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		old := c.leader()
		term := old.Term()
		for _, n := range c.others(old) {
			n.logs.Mark()
		}
		old.StepDown(testContext(t))
		if old.IsLeader() {
			t.Error("the node is still the leader")
		}
		old.stop()
		leader := c.leaderOf(c.others(old)...)
		if leader.Term() != term+1 {
			t.Errorf("the term is %d, and was %d, want one more", leader.Term(), term)
		}
		for _, n := range c.others(old) {
			if waited := n.logs.LinesSinceMark("heartbeat timeout reached"); len(waited) > 0 {
				t.Errorf("%s waited for the heartbeat timeout: %v", n.config.Self.Name, waited)
			}
		}
		c.commitOn(c.others(old), "after")
	})
}

func TestTransferLeadership(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		c.add("copy", func(c *Config) { c.Self.NonVoter = true }).start().waitForCluster()
		old := c.leader()
		c.waitForServers(c.nodes, "n1:voter", "n2:voter", "n3:voter", "copy:nonvoter")
		follower := slices.DeleteFunc(c.others(old), func(n *testNode) bool { return n.config.Self.NonVoter })[0]

		name := follower.config.Self.Name
		if leader, err := follower.TransferLeadership(testContext(t), name); err != nil || leader != name {
			t.Fatalf("the leader is %q, error %v, want %s", leader, err, name)
		}
		if leader := c.leader(); leader != follower {
			t.Fatalf("the leader is %s, want %s", leader.config.Self.Name, name)
		}
		if leader, err := old.TransferLeadership(testContext(t), follower.RaftID()); err != nil ||
			leader != follower.config.Self.Name {
			t.Errorf("to the current leader: %q, error %v, want %s", leader, err, name)
		}
		if leader, err := old.TransferLeadership(testContext(t), ""); err != nil ||
			leader == follower.config.Self.Name {
			t.Errorf("to any voter: %q, error %v, want another than %s", leader, err, name)
		}
		_, err := old.TransferLeadership(testContext(t), "unknown")
		if !errors.Is(err, fault.ErrNodeNotFound) || fault.IsUnknown(err) {
			t.Errorf("to an unknown node: %v, want ErrNodeNotFound", err)
		}
		if _, err := old.TransferLeadership(testContext(t), "copy"); !errors.Is(err, fault.ErrConflict) {
			t.Errorf("to a read replica: %v, want ErrConflict", err)
		}
	})
}

func TestOnlyVoterCannotBeReplaced(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1)
		if _, err := c.leader().TransferLeadership(testContext(t), ""); !errors.Is(err, fault.ErrConflict) {
			t.Errorf("error %v, want ErrConflict", err)
		}
		if _, err := c.leader().RemoveNode(testContext(t), "n1", true, ""); !errors.Is(err, fault.ErrConflict) {
			t.Errorf("the only voter was removed: %v, want ErrConflict", err)
		}
	})
}
