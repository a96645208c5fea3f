package server

import (
	"net/netip"
	"testing"
	"time"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/registry/operation"
)

func TestChecksAreSharedWithoutGossip(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		nodes := network.startCluster()
		for _, n := range nodes {
			n.stop()
			n.gossipBlocked = true
			n.conf.CheckDeny = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")} // No check connects.
			n.mustStart()
		}
		i := registry.Instance{
			Service: "web", ID: "w1", Address: "127.0.0.1", Port: 1, Checks: []registry.Check{{Type: "tcp"}},
		}
		nodes[0].submit(operation.Register{Instance: i.Normalize()})
		time.Sleep(5 * time.Second)
		assigned := 0
		for _, n := range nodes {
			assigned += n.checker.Stats().Assigned
		}
		if assigned != 1 {
			t.Errorf("%d nodes run the check, want 1: a node that takes itself for the only one can't get a "+
				"failure confirmed", assigned)
		}
	})
}
