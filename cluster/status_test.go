package cluster

import (
	"errors"
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/testutil"
)

func TestNodesShowTheirMetadataAndState(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 2, func(c *Config) {
		c.Zone, c.Datacenter, c.Version, c.Meta = "z-"+c.Name, "dc", "v1", map[string]string{"rack": "7"}
	})
	c.leader()
	testutil.Eventually(t, testTimeout, func() error {
		nodes := c.nodes[0].Nodes(t.Context())
		if len(nodes) != 2 {
			return fmt.Errorf("%d nodes", len(nodes))
		}
		for i, n := range nodes {
			of := c.nodes[i]
			switch {
			case n.Name != of.config.Name, n.RaftID != of.RaftID(), n.PeerAddr != of.PeerAddr(), n.GossipAddr != of.GossipAddr():
				return fmt.Errorf("%s is shown as %+v", of.config.Name, n)
			case n.Zone != "z-"+n.Name, n.Datacenter != "dc", n.Version != "v1", n.Meta["rack"] != "7", n.HTTPAddr != "127.0.0.1:1":
				return fmt.Errorf("%s has the metadata %+v", n.Name, n)
			case !n.Voter, n.GossipState != "alive", n.State != of.State():
				return fmt.Errorf("%s has the state %+v", n.Name, n)
			}
		}
		return nil
	})

	leader := c.leader()
	other := c.others(leader)[0]
	if got := other.LeaderHTTP(); got != "127.0.0.1:1" || other.LeaderName() != leader.config.Name {
		t.Errorf("the leader is %s at %s", other.LeaderName(), got)
	}
	other.stop()
	testutil.Eventually(t, testTimeout, func() error {
		for _, n := range leader.Nodes(t.Context()) {
			if n.RaftID == other.RaftID() && (n.GossipState != "dead" || n.State != "" || n.Name != other.config.Name) {
				return fmt.Errorf("a dead node is shown as %+v", n)
			}
		}
		return nil
	})
}

// The configuration of Raft has the old addresses.
func TestNodesFindEachOtherAtNewAddresses(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	index := c.commit("before")
	before := map[string]string{}
	for _, n := range c.nodes {
		before[n.config.Name] = n.PeerAddr()
		n.stop()
	}
	for i, n := range c.nodes {
		n.config.Join = nil
		for _, o := range c.nodes[:i] {
			n.config.Join = append(n.config.Join, o.GossipAddr())
		}
		n.start()
	}
	leader := c.leader()
	if read, err := leader.ReadIndex(testContext(t)); err != nil || read < index {
		t.Errorf("read index %d, %v", read, err)
	}
	for _, n := range c.nodes {
		if err := n.machine.WaitForIndex(testContext(t), c.commit("after "+n.config.Name)); err != nil {
			t.Errorf("%s: %v", n.config.Name, err)
		}
		if n.PeerAddr() == before[n.config.Name] {
			t.Logf("%s has the same port again", n.config.Name)
		}
	}
}

func TestAddressFallsBackToTheRaftConfiguration(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 2)
	n, other := c.nodes[0], c.nodes[1]
	n.gossip.mu.Lock()
	delete(n.gossip.known, other.RaftID())
	n.gossip.mu.Unlock()
	want := Server{Name: "n2", RaftID: other.RaftID(), PeerAddr: other.PeerAddr()}
	if at, err := n.peerAddress(other.RaftID()); err != nil || parseServer(at) != want {
		t.Errorf("%s, %v", at, err)
	}
	if name := n.nameOf(other.RaftID()); name != "n2" {
		t.Errorf("the name is %s", name)
	}
	if name := n.nameOf("unknown"); name != "unknown" {
		t.Errorf("the name of an unknown node is %s", name)
	}
	if _, err := n.Call(testContext(t), "unknown", callTerm, nil); !errors.Is(err, ErrUnreachable) {
		t.Errorf("a call to an unknown node: %v", err)
	}
}

func TestCommandVersionRisesWhenAllNodesSupportIt(t *testing.T) {
	needAddressChanges(t)
	t.Parallel()
	c := startCluster(t, 3, fastMembership, supporting(5))
	c.waitForCommands(5)
	restart := func(n *testNode, version int) {
		n.keepPorts().stop()
		n.config.CommandVersion = version
		n.start()
	}
	restart(c.nodes[0], 6)
	restart(c.nodes[1], 6)
	c.waitForCommands(5)
	restart(c.nodes[2], 6)
	c.waitForCommands(6)
	c.nodes[2].stop() // It still counts.
	c.waitForCommands(6)
	c.nodes[2].config.CommandVersion = 5
	c.nodes[2].start()
	c.waitForCommands(5)
}

func TestServerAddressRoundTrip(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		want := Server{
			Name:     rapid.StringMatching(`[A-Za-z0-9._-]{1,20}`).Draw(t, "name"),
			RaftID:   rapid.StringMatching(`[0-9A-Z]{26}`).Draw(t, "id"),
			PeerAddr: rapid.SampledFrom([]string{"127.0.0.1:7301", "[::1]:7301", "n1.example:0"}).Draw(t, "peer"),

			CommandVersion: rapid.IntRange(0, 300).Draw(t, "commands"),
		}
		if validateName(want.Name) != nil {
			t.Fatalf("%q is no valid name", want.Name)
		}
		if got := parseServer(want.String()); got != want {
			t.Fatalf("%s was parsed as %+v", want, got)
		}
	})
}

func TestParseServerWithoutAName(t *testing.T) {
	t.Parallel()
	if got := parseServer("127.0.0.1:7301"); got != (Server{PeerAddr: "127.0.0.1:7301"}) {
		t.Errorf("parsed as %+v", got)
	}
}
