package server

import (
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
)

func TestRecoveryFormsANewClusterOfOneNode(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		nodes := network.startCluster()
		n, former := nodes[0], nodes[0].node.ClusterID()
		n.register("p0")
		time.Sleep(time.Second) // in virtual time; a follower can acknowledge a write before it has applied it
		want := n.state()
		for _, n := range nodes {
			n.stop()
		}
		recovery, err := OpenRecovery(n.conf.DataDir, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		_, err = recovery.Recover()
		if err := errors.Join(err, recovery.Close()); err != nil {
			t.Fatal(err)
		}
		n.mustStart()
		n.stop()
		n.mustStart()
		if id, names := n.node.ClusterID(), n.member.NodeNames(); !api.IsRecoveredFrom(id, former) || len(names) != 1 ||
			n.state() != want {
			t.Errorf("got cluster %s of %v with %s, want one node that is recovered from %s with %s", id, names,
				n.state(), former, want)
		}
	})
}
