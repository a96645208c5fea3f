package cluster

import (
	"fmt"
	"testing"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/testutil"
)

// Raft v1.8.0 has a harmless data race when the address of a server changes: updateLastAppended in replication.go reads
// the id without a lock. The race detector would blame any test that runs at that moment. So with the race detector,
// test nodes never write a new address, and tests that need one run without it.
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
				s, _ := peer.FindMember(n.Members(), moved.RaftID())
				if s.PeerAddr != moved.PeerAddr() || !s.Voter {
					return fmt.Errorf("%s has %+v, want a voter at %s", n.config.Self.Name, s, moved.PeerAddr())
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
		aName, bName := b.config.Self.Name, a.config.Self.Name
		a.restartAs(aName)
		b.restartAs(bName)
		for n, want := range map[*testNode]string{a: aName, b: bName} {
			testutil.Eventually(t, testTimeout, func() error {
				s, _ := peer.FindMember(c.leader().Members(), n.RaftID())
				if got := s.Name; got != want {
					return fmt.Errorf("after the nodes have swapped their names, %s still has the name %s", want, got)
				}
				return nil
			})
		}
	})
}
