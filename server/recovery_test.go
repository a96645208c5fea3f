package server

import (
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/store"
)

func TestRecoveryIsAnEventOfTheCluster(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		nodes := network.startCluster()
		n, former := nodes[0], nodes[0].node.ClusterID()
		awaitEvent(t, n, "node_joined n2")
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
		awaitEvent(t, n, "node_removed n2 operator the cluster was recovered without it")
		n.stop()
		n.mustStart()
		time.Sleep(3 * time.Second) // The leader looks for missing events once a second.
		events := slices.DeleteFunc(n.events(), func(e api.ClusterEvent) bool { return e.Type != store.Recovered })
		if len(events) != 1 || events[0].Node != "n1" || events[0].PreviousCluster != former {
			t.Errorf("got %+v, want one recovery of cluster %s by n1", events, former)
		}
	})
}
