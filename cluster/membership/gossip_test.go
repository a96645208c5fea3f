package membership

import "testing"

func TestGossipFindsMembersWithoutJoinAddresses(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		c.commit("before")
		for _, n := range c.nodes {
			n.stop()
		}
		var all []*gossip
		for _, n := range c.nodes {
			n.config.Join = []string{"127.0.9.9:7302"} // a node that is gone
			all = append(all, n.start().gossip)
		}
		waitForAlive(t, all, 3, 3, 3)
	})
}
