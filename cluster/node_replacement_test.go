package cluster

import (
	"os"
	"testing"

	"github.com/musterhq/muster/cluster/peer"
)

// deleteDisk deletes the data directory of a stopped node.
func (n *testNode) deleteDisk() {
	n.t.Helper()
	if err := os.RemoveAll(n.config.DataDir); err != nil {
		n.t.Fatal(err)
	}
}

func TestNodeWithoutItsDiskReplacesItself(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		lost := c.others(c.leader())[0]
		label, old, address := lost.config.Self.Name, lost.RaftID(), lost.PeerAddr()
		lost.stop()
		lost.deleteDisk()
		index := c.leaderOf(c.others(lost)...).commit("while it is away")
		joining(c.others(lost)...)(&lost.config)
		lost.start()
		lost.logs.WaitFor(t, label+"\\\" is in use") // The old node may still be alive.
		lost.waitForCluster()

		// The node has the address of the old one, and must not respond in its name.
		leader := c.leaderOf(c.nodes...)
		at := peer.Member{RaftID: old, Name: label, PeerAddr: address}
		if leader.connectRaft(at) == nil {
			t.Error("the node takes Raft messages in the name of the old one")
		}
		if err := leader.callAt(at); err == nil {
			t.Error("the node responded to a call to the old one")
		}

		c.waitForServers(c.nodes, "n1:voter", "n2:voter", "n3:voter")
		for _, s := range leader.Members() {
			if s.RaftID == old {
				t.Error("the old server is still in the configuration")
			}
		}
		if err := lost.machine.WaitForIndex(testContext(t), index); err != nil {
			t.Error(err)
		}
		if most := leader.mostVoters(); most > 3 {
			t.Errorf("meanwhile, the cluster had %d voters, one of them dead: it would have lost its quorum with "+
				"the new node", most)
		}
	})
}
