package gossip

import (
	"errors"
	"testing"

	"github.com/hashicorp/memberlist"
)

// After 'muster recover', the old nodes still spread that this node is a member of their cluster.
func TestNodeDoesNotForgetItselfBecauseOfItsFormerCluster(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		g, _ := w.start()
		g.SetCluster("RECOVERED")
		former := &memberlist.Node{Name: g.raftID, Meta: []byte(`{"c":"FORMER"}`)}
		if err := (memberFilter{g}).NotifyAlive(former); !errors.Is(err, errNotMember) {
			t.Errorf("the old metadata got the error %v, want errNotMember", err)
		}
		if !g.Lists(g.raftID) || g.Self().ClusterID != "RECOVERED" {
			t.Errorf("the node shows itself as %+v, want it listed with its cluster", g.Self())
		}
	})
}
