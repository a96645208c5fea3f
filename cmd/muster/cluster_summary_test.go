package main

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/internal/api"
)

func TestClusterSummary(t *testing.T) {
	since := time.Date(2026, 9, 21, 2, 50, 31, 0, time.Local)
	healthy := api.Node{ID: "n1", Role: "voter", Health: api.NodeHealthy}
	down := api.Node{ID: "n3", Role: "voter", Health: api.NodeUnreachable, HealthSince: since}
	stopped := api.Node{ID: "n4", Role: "nonvoter", Health: api.NodeStopped, HealthSince: since}
	behind := api.Node{ID: "n5", Role: "voter", Health: api.NodeCatchingUp}
	blocked := api.Node{ID: "n6", Health: api.NodeUnreachable, GossipState: "alive", Peer: "10.0.0.6:7301"}
	works := api.Writes{Available: true}
	for _, test := range []struct {
		cluster api.Cluster
		want    string
	}{
		{
			api.Cluster{Writes: works, FailureTolerance: 1, Nodes: []api.Node{healthy, healthy, healthy}},
			"The cluster works and survives the failure of 1 more node.",
		},
		{
			api.Cluster{Writes: works, FailureTolerance: 2, Nodes: []api.Node{healthy, stopped}},
			"The cluster works and survives the failure of 2 more nodes.\n" +
				"n4 has been stopped since 2026-09-21 02:50:31. Start it again.",
		},
		{
			api.Cluster{Writes: works, Nodes: []api.Node{healthy, healthy, down}},
			"The cluster works, but does not survive another failure.\n" +
				"n3 has been unreachable since 2026-09-21 02:50:31. Start it, or check its network. " +
				"If it is lost, replace it with a new node.",
		},
		{
			api.Cluster{Writes: works, Nodes: []api.Node{healthy, healthy, behind}},
			"The cluster works, but does not survive another failure.\n" +
				"n5 is catching up. Do not stop another node until it is done.",
		},
		{
			api.Cluster{Writes: works, Nodes: []api.Node{healthy, blocked}},
			"The cluster works, but does not survive another failure.\n" +
				"n6 is unreachable. If it runs, check the firewall and its peer address 10.0.0.6:7301. Otherwise start it.",
		},
		{
			api.Cluster{Writes: works, Nodes: []api.Node{healthy}},
			"The cluster works, but does not survive the failure of a node: it has 1 voter, and needs 3 for that.",
		},
		{
			api.Cluster{ID: "C1", Writes: api.Writes{Reason: "no leader can be reached: start n3"}, LeaderSince: since, Nodes: []api.Node{down}},
			"This node has had no leader since 2026-09-21 02:50:31. Writes fail: no leader can be reached: start n3.\n" +
				"n3 has been unreachable since 2026-09-21 02:50:31. Start it, or check its network.",
		},
		{
			api.Cluster{Writes: api.Writes{Reason: "n1 can't be reached"}, Leader: "n1", Nodes: []api.Node{healthy}},
			"Writes through this node fail: n1 can't be reached.",
		},
	} {
		if diff := cmp.Diff(test.want, clusterSummary(test.cluster)); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	}
}
