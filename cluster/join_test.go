package cluster

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/testutil"
)

func TestNodeJoinsAsANonvoter(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1)
		n := c.add("new").start().waitForCluster()
		leader := c.leader()
		if n.ClusterID() != leader.ClusterID() {
			t.Errorf("the node is in cluster %s, the leader in %s, want the same", n.ClusterID(), leader.ClusterID())
		}
		if m, ok := peer.FindMember(leader.Members(), n.RaftID()); !ok || m.Voter {
			t.Errorf("the servers are %v, want the node as a nonvoter", leader.Members())
		}
		if err := n.machine.WaitForIndex(testContext(t), c.commit("hello")); err != nil {
			t.Errorf("the node does not follow the log: %v", err)
		}
		n.stop()
		n.start()
		if err := n.machine.WaitForIndex(testContext(t), c.commit("again")); err != nil {
			t.Errorf("after a restart: %v", err)
		}
	})
}

const joinRejected = "join request rejected"

func TestJoinWithTheNameOfALiveNodeIsRejected(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1)
		twin := c.add("n1").start()
		twin.logs.WaitFor(t, joinRejected)
		if len(twin.logs.Lines("node-id")) == 0 {
			t.Error("the message does not name the setting")
		}
		if twin.ClusterID() != "" || len(c.nodes[0].Members()) != 1 {
			t.Errorf("the node is in cluster %q; servers %v, want no cluster and one server", twin.ClusterID(),
				c.nodes[0].Members())
		}
	})
}

func TestOneOfTwoJoiningNodesWithTheSameNameIsAccepted(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1)
		twins := []*testNode{c.add("twin"), w.newNode("twin", joining(c.nodes[0]))}
		for _, n := range twins {
			n.open()
		}
		for _, n := range twins {
			if err := n.Start(); err != nil {
				t.Fatal(err)
			}
		}
		testutil.Eventually(t, testTimeout, func() error {
			refused := len(twins[0].logs.Lines(joinRejected)) + len(twins[1].logs.Lines(joinRejected))
			if refused == 0 {
				return errors.New("no node was refused")
			}
			return nil
		})
		testutil.Eventually(t, testTimeout, func() error {
			if (twins[0].ClusterID() == "") == (twins[1].ClusterID() == "") {
				return fmt.Errorf("the nodes are in the clusters %q and %q", twins[0].ClusterID(), twins[1].ClusterID())
			}
			return nil
		})
		if len(c.nodes[0].Members()) != 2 {
			t.Errorf("servers %v, want 2", c.nodes[0].Members())
		}
	})
}

func TestJoinWithAnOldCommandVersionIsRejected(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1, supporting(5))
		late := c.add("n2", supporting(4)).start()
		late.logs.WaitFor(t, "upgrade Muster")
		if late.JoinedCluster() != "" {
			t.Error("the node has joined")
		}
	})
}

func TestJoinWithTextsThatCannotBeStoredIsRejected(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		leader, long := w.startCluster(1).leader(), strings.Repeat("a", 2000)
		for _, s := range []peer.Member{
			{RaftID: "r2", Name: long, PeerAddr: "127.0.0.9:1"},
			{RaftID: "r2", Name: "n2", PeerAddr: long + ":1"},
			{RaftID: "r2/7", Name: "n2", PeerAddr: "127.0.0.9:1"},
			{RaftID: "r2"}, {RaftID: "r2", Name: "a/b"}, {RaftID: "r2", Name: "a@b"},
		} {
			s.CommandVersion = 1
			if err := leader.receive("join", s); err == nil || !strings.Contains(err.Error(), "too long") {
				t.Errorf("%.40s joins with the error %v, want one about its strings", s.RaftAddress(), err)
			}
		}
	})
}
