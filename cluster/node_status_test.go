package cluster

import (
	"fmt"
	"testing"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/testutil"
)

func TestNodesShowTheirMetadataAndState(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(2, func(c *Config) {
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
				case n.ID != of.config.Name, n.RaftID != of.RaftID(), n.Peer != of.PeerAddr(), n.Gossip != of.GossipAddr():
					return fmt.Errorf("%s is shown as %+v", of.config.Name, n)
				case n.Zone != "z-"+n.ID, n.Datacenter != "dc", n.Version != "v1", n.Meta["rack"] != "7", n.HTTP != "http://127.0.0.1:1":
					return fmt.Errorf("%s has the metadata %+v", n.ID, n)
				case n.Role != "voter", n.GossipState != "alive", n.State != of.RaftState():
					return fmt.Errorf("%s has the state %+v", n.ID, n)
				}
			}
			return nil
		})

		leader := c.leader()
		other := c.others(leader)[0]
		if got := other.LeaderURL(); got != "http://127.0.0.1:1" || other.LeaderName() != leader.config.Name {
			t.Errorf("the leader is %s at %s, want %s at http://127.0.0.1:1", other.LeaderName(), got, leader.config.Name)
		}
		if got := leader.LeaderURL(); got != other.LeaderURL() {
			t.Errorf("the leader says that it is at %q, want %q", got, other.LeaderURL())
		}
		other.stop()
		testutil.Eventually(t, testTimeout, func() error {
			for _, n := range leader.Nodes(t.Context()) {
				if n.RaftID == other.RaftID() && (n.GossipState != "dead" || n.State != api.StateUnknown || n.ID != other.config.Name) {
					return fmt.Errorf("a dead node is shown as %+v", n)
				}
			}
			return nil
		})
	})
}
