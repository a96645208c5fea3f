package gossip

import (
	"fmt"
	"testing"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/testutil/clustertest"
)

type testNetwork struct {
	*clustertest.Network
	t     *testing.T
	hosts int
}

func simulate(t *testing.T, test func(t *testing.T, w *testNetwork)) {
	t.Helper()
	clustertest.Simulate(t, func(t *testing.T, w *clustertest.Network) { test(t, &testNetwork{Network: w, t: t}) })
}

// noMembers accepts all nodes.
type noMembers struct{}

func (noMembers) AcceptsNode(peer.Info) bool { return true }
func (noMembers) MemberIDs() []string        { return nil }
func (noMembers) RecordCluster(_, _ string)  {}

// start opens the gossip port of a node without a cluster.
func (w *testNetwork) start(join ...string) (*Gossip, *clustertest.Logs) {
	w.t.Helper()
	w.hosts++
	host, logs := fmt.Sprint("127.0.0.", w.hosts), &clustertest.Logs{}
	config := Config{Listen: host + ":0", Join: join, Transport: w.NewTransport(host)}
	g, err := New(config, peer.Info{RaftID: fmt.Sprint("R", w.hosts), Name: "n"}, nil, logs.Logger())
	if err == nil {
		err = g.Start(w.t.Context(), noMembers{}, nil)
	}
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = g.Stop() })
	return g, logs
}
