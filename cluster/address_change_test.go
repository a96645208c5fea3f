package cluster

import (
	"fmt"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/testutil"
)

// Raft v1.8.0 has a harmless data race when the address of a server changes: updateLastAppended in replication.go reads the
// id without a lock. The race detector would blame any test that runs at that moment. So with the race detector, test nodes
// never write a new address, and tests that need one run without it.
func needAddressChanges(t *testing.T) {
	t.Helper()
	if testutil.RaceDetector {
		t.Skip("Raft has a data race here; make test runs this test without the race detector")
	}
}

func TestNewAddressIsWrittenIntoTheConfiguration(t *testing.T) {
	needAddressChanges(t)
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		moved := c.others(c.leader())[0]
		moved.stop()
		index := c.leaderOf(c.others(moved)...).commit("meanwhile")
		moved.move().start()
		if err := moved.machine.WaitForIndex(testContext(t), index); err != nil {
			t.Fatalf("the node was not found: %v", err)
		}
		for _, n := range c.nodes {
			testutil.Eventually(t, testTimeout, func() error {
				s, _ := serverIn(n.raft.servers(), raft.ServerID(moved.RaftID()))
				if at := serverOf(s); at.PeerAddr != moved.PeerAddr() || s.Suffrage != raft.Voter {
					return fmt.Errorf("%s has a %s at %s, want a voter at %s", n.config.Name, s.Suffrage, at.PeerAddr, moved.PeerAddr())
				}
				return nil
			})
		}
	})
}

func TestNewNameIsWrittenIntoTheConfiguration(t *testing.T) {
	needAddressChanges(t)
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		a, b := c.others(c.leader())[0], c.others(c.leader())[1]
		a.restartAs("renamed")
		c.waitForServers(c.nodes, c.serversWith()...)
		aName, bName := b.config.Name, a.config.Name
		a.restartAs(aName)
		b.restartAs(bName)
		for n, want := range map[*testNode]string{a: aName, b: bName} {
			testutil.Eventually(t, testTimeout, func() error {
				s, _ := serverIn(c.leader().raft.servers(), raft.ServerID(n.RaftID()))
				if got := serverOf(s).Name; got != want {
					return fmt.Errorf("after the nodes have swapped their names, %s still has the name %s", want, got)
				}
				return nil
			})
		}
	})
}
