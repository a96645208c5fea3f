package server

import (
	"testing"

	"github.com/musterhq/muster/internal/api"
)

func TestRecoveryIsAnEventOfTheCluster(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		nodes := network.startCluster()
		n, former := nodes[0], nodes[0].node.ClusterID()
		n.stop()
		n.mustStart()
		if c := n.member.Describe(t.Context()); len(c.Nodes) != 1 || !api.IsRecoveredFrom(c.ID, former) {
			t.Errorf("got %+v, want only n1, recovered from cluster %s", c, former)
		}
	})
}
