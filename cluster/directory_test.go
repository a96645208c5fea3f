package cluster

import (
	"errors"
	"slices"
	"testing"

	"github.com/musterhq/muster/cluster/peer"
)

// The configuration of Raft has the old addresses.
func TestNodesFindEachOtherAtNewAddresses(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		index := c.commit("before")
		for _, n := range c.nodes {
			n.stop()
		}
		for i, n := range c.nodes {
			n.config.Gossip.Join = nil
			for _, o := range c.nodes[:i] {
				n.config.Gossip.Join = append(n.config.Gossip.Join, o.GossipAddr())
			}
			n.move().start()
		}
		leader := c.leader()
		if read, err := leader.ReadIndex(testContext(t)); err != nil || read < index {
			t.Errorf("read index %d, %v, want at least %d", read, err, index)
		}
		for _, n := range c.nodes {
			if err := n.machine.WaitForIndex(testContext(t), c.commit("after "+n.config.Self.Name)); err != nil {
				t.Errorf("%s: %v", n.config.Self.Name, err)
			}
		}
	})
}

func TestNodeURLsIncludeReadReplicas(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1)
		replica := c.add("replica", func(c *Config) { c.Self.NonVoter, c.Self.HTTPAddr = true, "127.0.0.1:2" }).start()
		c.waitForServers(c.nodes, c.serversWith(replica)...)
		if got, want := c.nodes[0].NodeURLs(),
			[]string{"http://127.0.0.1:1", "http://127.0.0.1:2"}; !slices.Equal(got, want) {
			t.Errorf("the URLs are %q, want %q", got, want)
		}
	})
}

func TestAddressFallsBackToTheRaftConfiguration(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(2)
		n, other := c.nodes[0], c.nodes[1]
		other.stop()
		n.stop()
		if got, want := n.start().LabelOf(other.RaftID()), "n2 ("+other.PeerAddr()+")"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		if name := n.NameOf(other.RaftID()); name != "n2" {
			t.Errorf("the name is %s, want n2", name)
		}
		if name := n.NameOf("unknown"); name != "unknown" {
			t.Errorf("the name of an unknown node is %s, want its id", name)
		}
		if _, err := n.Call(testContext(t), "unknown", "term", nil); !errors.Is(err, peer.ErrUnreachable) {
			t.Errorf("a call to an unknown node: %v, want ErrUnreachable", err)
		}
	})
}
