package cluster

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/testutil"
)

func TestRemoveFollower(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		leader := c.leader()
		gone, other := c.others(leader)[0], c.others(leader)[1]
		removed, err := other.RemoveNode(testContext(t), gone.config.Self.Name, false, "")
		if err != nil || removed.RaftID != gone.RaftID() {
			t.Fatalf("removed %+v, error %v, want %s", removed, err, gone.RaftID())
		}
		c.waitForServers([]*testNode{leader, other}, leader.config.Self.Name+":voter", other.config.Self.Name+":voter")
		if _, err := other.RemoveNode(testContext(t), gone.config.Self.Name, false, ""); !errors.Is(err,
			fault.ErrNodeNotFound) {
			t.Errorf("a second time: %v, want ErrNodeNotFound", err)
		}
		term := leader.Term()
		gone.waitForRemoval()
		gone.stop()
		gone.start()
		gone.waitForRemoval()
		index := leader.commit("without it")
		if leader.Term() != term {
			t.Errorf("the removed node changed the term from %d to %d", term, leader.Term())
		}
		if gone.machine.Applied() >= index {
			t.Error("the removed node still follows the log")
		}
	})
}

func TestRemoveLeader(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		old := c.leader()
		others := c.others(old)
		if _, err := others[0].RemoveNode(testContext(t), old.config.Self.Name, false, ""); err != nil {
			t.Fatal(err)
		}
		c.waitForServers(others, others[0].config.Self.Name+":voter", others[1].config.Self.Name+":voter")
		c.leaderOf(others...).commit("without it")
		old.waitForRemoval()
	})
}

// Two nodes swap their names one after the other. Until both have restarted, they have the same name. The configuration
// of Raft keeps the old names, as it does for some seconds.
func TestCommandsActOnTheNodeThatIsShown(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3, func(c *Config) { c.Membership.AddressSettling = time.Hour })
		leader := c.leader()
		a, b := c.others(leader)[0], c.others(leader)[1]
		aName, bName := b.config.Self.Name, a.config.Self.Name
		for _, ambiguous := range []string{aName, b.RaftID()} {
			a.restartAs(ambiguous)
			_, removal := leader.RemoveNode(testContext(t), ambiguous, false, "")
			_, transfer := leader.TransferLeadership(testContext(t), ambiguous)
			for _, err := range []error{removal, transfer} {
				if !errors.Is(err, fault.ErrConflict) ||
					!strings.Contains(err.Error(), a.RaftID()) || !strings.Contains(err.Error(), b.RaftID()) {
					t.Errorf("%q, which stands for two nodes: %v, want a conflict that names both", ambiguous, err)
				}
			}
			testutil.Eventually(t, testTimeout, func() error {
				refusal := fmt.Sprint(leader.receive("join", peer.Member{RaftID: "new", Name: ambiguous}))
				if !strings.Contains(refusal, "is in use") {
					return fmt.Errorf("a new node with the name %q gets the response %q", ambiguous, refusal)
				}
				if names := leader.NodeNames(); ambiguous == aName &&
					(names[a.RaftID()] != a.RaftID() || names[b.RaftID()] != b.RaftID()) {
					return fmt.Errorf("two nodes with the same name are called %v", names)
				}
				return nil
			})
		}
		a.restartAs(aName)
		b.restartAs(bName)
		if _, err := b.TransferLeadership(testContext(t), bName); err != nil || !b.IsLeader() {
			t.Errorf("the leadership went to another node than %s: %v", bName, err)
		}
		removed, err := b.RemoveNode(testContext(t), aName, false, "")
		if err != nil || removed.RaftID != a.RaftID() || removed.ID != aName {
			t.Errorf("the removal of %s (%s) has removed %+v: %v", aName, a.RaftID(), removed, err)
		}
	})
}

func TestRemovalThatWouldLoseTheQuorumIsRejected(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		leader := c.leader()
		dead, live := c.others(leader)[0], c.others(leader)[1]
		dead.stop()
		for _, n := range []*testNode{live, leader} {
			_, err := live.RemoveNode(testContext(t), n.config.Self.Name, false, "")
			if !errors.Is(err, fault.ErrConflict) || !strings.Contains(err.Error(), "would lose quorum") {
				t.Errorf("%s was removed: %v, want a conflict about the quorum", n.config.Self.Name, err)
			}
		}
		if _, err := live.RemoveNode(testContext(t), dead.config.Self.Name, false, ""); err != nil {
			t.Errorf("the dead node can't be removed: %v", err)
		}
		leader.commit("two are left")
	})
}

// Each of the two removals alone keeps the quorum. Both together would leave the leader with a dead voter.
func TestConcurrentRemovalsKeepTheQuorum(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(4)
		leader := c.leader()
		others := c.others(leader)
		others[2].stop()
		results := make(chan error)
		for _, n := range others[:2] {
			go func() {
				results <- leader.Remove(testContext(t), n.RaftID(), false, "")
			}()
		}
		if err := errors.Join(<-results, <-results); !errors.Is(err, fault.ErrConflict) || len(leader.Voters()) != 3 {
			t.Fatalf("%d voters are left, want 3 and a conflict: %v", len(leader.Voters()), err)
		}
		leader.commit("two of three voters run")
	})
}

// waitForRemoval waits until the node knows that it was removed.
func (n *testNode) waitForRemoval() {
	n.t.Helper()
	testutil.Eventually(n.t, testTimeout, func() error {
		if n.Removed() == nil {
			return fmt.Errorf("%s does not know that it was removed", n.config.Self.Name)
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
