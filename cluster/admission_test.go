package cluster

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/cluster/gossip"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/testutil"
)

// copyNode restarts a node, and returns another one at new addresses with a copy of its data directory.
// The copy does not run yet.
func (n *testNode) copyNode() *testNode {
	n.t.Helper()
	n.stop()
	copied := n.network.newNode(n.config.Self.Name)
	if err := os.CopyFS(copied.config.DataDir, os.DirFS(n.config.DataDir)); err != nil {
		n.t.Fatal(err)
	}
	n.start()
	return copied
}

// The copies are a majority of the configuration, and know the address of the third node from it.
func TestCopiesDoNotReachTheOriginalCluster(t *testing.T) {
	t.Parallel()
	for _, joinOriginal := range []bool{false, true} {
		t.Run(fmt.Sprint("join names the original: ", joinOriginal), func(t *testing.T) {
			t.Parallel()
			simulate(t, func(t *testing.T, w *testNetwork) {
				c := w.startCluster(3)
				c.commit("before")
				copies := []*testNode{c.nodes[0].copyNode(), c.nodes[1].copyNode()}
				c.commit("after")
				for _, n := range copies {
					n.config.Gossip.Join = []string{copies[0].host + ":7302"}
					if joinOriginal {
						joining(c.nodes...)(&n.config)
					}
					n.start()
				}
				for _, n := range copies {
					testutil.Eventually(t, testTimeout, func() error {
						if err := n.Removed(); err == nil ||
							!strings.Contains(err.Error(), "data directory was copied from node") {
							return fmt.Errorf("the copy of %s says %w, want that it is a copy", n.config.Self.Name, err)
						}
						return nil
					})
				}

				// A copy does not take the place of its original during a restart, also not on a node that has
				// forgotten the refusal.
				c.nodes[0].stop()
				c.nodes[2].stop()
				c.nodes[2].start()
				time.Sleep(20 * time.Second)
				c.nodes[0].start()
				index := c.commit("last")
				for _, n := range c.nodes {
					if err := n.machine.WaitForIndex(testContext(t), index); err != nil {
						t.Errorf("%s gets no more entries: %v", n.config.Self.Name, err)
					}
				}
				for _, n := range copies {
					if leader, _ := n.Leader(); leader != "" || slices.Contains(n.commands(), "after") {
						t.Errorf("the copy of %s follows %q and has %v, want no leader and no new entry",
							n.config.Self.Name, leader, n.commands())
					}
					if got, _ := c.nodes[2].Gossip.Node(n.RaftID()); got.PeerAddr == n.PeerAddr() {
						t.Errorf("gossip has %s at the address of its copy", n.config.Self.Name)
					}
				}
			})
		})
	}
}

// The new process has no join addresses, and its old address is unresponsive.
func TestMemberIsAdmittedAtANewAddress(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		moved := c.others(c.leader())[0]
		moved.stop()
		listener, err := w.NewTransport(moved.host).Listen(t.Context(), moved.PeerAddr())
		if err != nil {
			t.Fatal(err)
		}
		defer listener.Close()
		moved.config.Gossip.Join = nil
		moved.move().start()
		if err := moved.machine.WaitForIndex(testContext(t), c.commit("after")); err != nil {
			t.Fatal(err)
		}
		waitForAlive(t, []*gossip.Gossip{c.nodes[0].Gossip, c.nodes[1].Gossip, c.nodes[2].Gossip}, 3, 3, 3)
	})
}

// A sender that is no member may have joined a cluster of copies.
func TestSenderThatIsNoMemberIsRefusedWhileThereIsALeader(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(2)
		n, other := c.leader(), w.newNode("other", func(c *Config) { c.Self.BootstrapExpect = 0 }).start()
		if err := other.callAt(n.Self()); !errors.Is(err, peer.ErrRefused) {
			t.Errorf("a call: %v, want ErrRefused", err)
		}
		member := w.newNode("member").open() // It names the right cluster, as a Raft connection must.
		if err := member.receive("bootstrap/vote", voteFor(n.ClusterID(), member.Self())); err != nil {
			t.Fatal(err)
		}
		if member.connectRaft(n.Self()) == nil {
			t.Error("a Raft connection is admitted, want a refusal")
		}
		c.others(n)[0].stop()
		testutil.Eventually(t, testTimeout, func() error { return member.connectRaft(n.Self()) })
	})
}
