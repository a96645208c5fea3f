package membership

import (
	"os"
	"testing"

	"github.com/hashicorp/raft"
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
		label, old, address := lost.config.Name, lost.RaftID(), lost.PeerAddr()
		lost.stop()
		lost.deleteDisk()
		index := c.leaderOf(c.others(lost)...).commit("while it is away")
		joining(c.others(lost)...)(&lost.config)
		lost.start()
		lost.logs.waitFor(t, "has the name \\\""+label) // The old node may still be alive.
		lost.waitForCluster()

		// The node has the address of the old one, and must not respond in its name.
		leader := c.leaderOf(c.nodes...)
		at := Server{RaftID: old, Name: label, PeerAddr: address}
		var vote raft.RequestVoteResponse
		header := leader.notifier.request(raft.Log{Index: 1, Term: 1}).RPCHeader
		request := &raft.RequestVoteRequest{RPCHeader: header, Term: 1}
		err := leader.raft.transport.RequestVote(raft.ServerID(old), at.address(), request, &vote)
		if err == nil {
			t.Error("the node voted in the name of the old one")
		}
		if _, err := leader.port.Call(testContext(t), at.receiver(), callTerm, nil); err == nil {
			t.Error("the node responded to a call to the old one")
		}

		c.waitForServers(c.nodes, "n1:voter", "n2:voter", "n3:voter")
		for _, s := range leader.raft.servers() {
			if string(s.ID) == old {
				t.Error("the old server is still in the configuration")
			}
		}
		if err := lost.machine.WaitForIndex(testContext(t), index); err != nil {
			t.Error(err)
		}
		if most := leader.mostVoters(); most > 3 {
			t.Errorf("meanwhile, the cluster had %d voters, one of them dead: it would have lost its quorum with the new node", most)
		}
	})
}
