package main

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// fixedAdmin returns fixed responses about members, because the log in memory has neither gossip nor changes of its
// members.
type fixedAdmin struct{ node.Admin }

func withFixedAdmin(c *node.Config) { c.Admin = fixedAdmin{c.Admin} }

func (fixedAdmin) Cluster(context.Context) api.Cluster {
	contact := registry.Duration(8_400 * time.Microsecond)
	return api.Cluster{ID: "C1", Leader: "n1", Term: 3, CommitIndex: 42, Writes: api.Writes{Available: true},
		Nodes: []api.Node{
			{
				ID: "n1", RaftID: "R1", HTTP: "http://10.0.0.1:7300", Peer: "10.0.0.1:7301", Gossip: "10.0.0.1:7302",
				Zone: "eu-1a", Version: "v1.2.3", Role: "voter", State: "leader", Health: api.NodeHealthy,
				AppliedIndex: 42, LastContact: new(registry.Duration),
			},
			{
				ID: "n2", RaftID: "R2", HTTP: "http://10.0.0.2:7300", Peer: "10.0.0.2:7301", Gossip: "10.0.0.2:7302",
				Version: "v1.2.3", Role: "voter", State: "follower", Health: api.NodeHealthy,
				AppliedIndex: 41, LastContact: &contact,
			},
			{ID: "n3", RaftID: "R3", Peer: "10.0.0.3:7301", Role: "nonvoter", State: "unknown"},
		}}
}

func (fixedAdmin) InitCluster(_ context.Context, force bool) (api.InitClusterResponse, error) {
	if !force {
		return api.InitClusterResponse{}, fmt.Errorf("%w: the node has seen cluster C0", fault.ErrConflict)
	}
	return api.InitClusterResponse{ID: "C1", Voters: []string{"n1", "n2"}}, nil
}

func (fixedAdmin) TransferLeadership(_ context.Context, to string) (string, error) {
	if to == "" {
		to = "n2"
	}
	return to, nil
}

func (fixedAdmin) RemoveNode(_ context.Context, name string, force bool, _ string) (api.RemoveNodeResponse, error) {
	if name == "n1" && !force {
		return api.RemoveNodeResponse{}, fmt.Errorf("%w: the cluster would lose its quorum", fault.ErrConflict)
	}
	return api.RemoveNodeResponse{ID: name, RaftID: "R1"}, nil
}

func TestCluster(t *testing.T) {
	run(t, serveCluster(t, withFixedAdmin), "cluster").want(exitOK, `
The cluster is available but cannot tolerate a node failure: it has 2 voters, and fault tolerance requires at least 3.

cluster C1, leader n1, term 3, commit index 42

`+
		"NODE  STATE     ROLE      HEALTH   APPLIED  LAST CONTACT  "+
		"HTTP                  PEER           GOSSIP         ZONE   VERSION\n"+
		"n1    leader    voter     healthy  42       0s            "+
		"http://10.0.0.1:7300  10.0.0.1:7301  10.0.0.1:7302  eu-1a  v1.2.3\n"+
		"n2    follower  voter     healthy  41       8ms           "+
		"http://10.0.0.2:7300  10.0.0.2:7301  10.0.0.2:7302  -      v1.2.3\n"+
		"n3    unknown   nonvoter  -        0        -             "+
		"-                     10.0.0.3:7301  -              -      -\n")
}

// showCluster returns what muster cluster prints for a response.
func showCluster(t *testing.T, c api.Cluster) string {
	t.Helper()
	return run(t, serveJSON(t, c), "cluster").wantSuccess().stdout
}

func TestClusterShowsRaftIDsIfNamesAreAmbiguous(t *testing.T) {
	for _, test := range []struct {
		nodes []api.Node
		want  bool
	}{
		{[]api.Node{{ID: "n1", RaftID: "R1"}, {ID: "n2", RaftID: "R2"}}, false},
		{[]api.Node{{ID: "n1", RaftID: "R1"}, {ID: "n1", RaftID: "R2"}}, true},
		{[]api.Node{{ID: "n1", RaftID: "R1"}, {ID: "R1", RaftID: "R2"}}, true},
	} {
		table := showCluster(t, api.Cluster{ID: "C1", Nodes: test.nodes})
		if got := strings.Contains(table, "RAFT ID") && strings.Contains(table, "R2"); got != test.want {
			t.Errorf("the table shows Raft ids: %t, want %t\n%s", got, test.want, table)
		}
	}
}

func TestClusterInit(t *testing.T) {
	addr := serveCluster(t, withFixedAdmin)
	run(t, addr, "cluster init").wantError(exitConflict, "the node has seen cluster C0")
	run(t, addr, "cluster init --force").
		want(exitOK, "n1, n2 formed new cluster C1; any other nodes will join automatically\n")
}

// A node without a cluster has no leader and no other nodes to show.
func TestClusterOfANodeThatWaitsForOne(t *testing.T) {
	const reason = "1 of the 3 expected voters have met"
	if got := showCluster(t, api.Cluster{Writes: api.Writes{Reason: reason}}); got != reason+"\n" {
		t.Errorf("got %q, want only the reason", got)
	}
}

func TestClusterTransferAndRemove(t *testing.T) {
	addr := serveCluster(t, withFixedAdmin)
	run(t, addr, "cluster transfer").want(exitOK, "n2 is now the leader\n")
	run(t, addr, "cluster transfer n3").want(exitOK, "n3 is now the leader\n")
	run(t, addr, "cluster transfer n3 -o json").want(exitOK, "{\n  \"leader\": \"n3\"\n}\n")
	run(t, addr, "cluster transfer n3 n2").wantError(exitUsage, "unexpected argument")

	run(t, addr, "cluster remove n3").want(exitOK, "removed n3 (R1)\n")
	run(t, addr, "cluster remove n1").wantError(exitConflict, "would lose its quorum")
	run(t, addr, "cluster remove n1 --force").want(exitOK, "removed n1 (R1)\n")
	run(t, addr, "cluster remove").wantError(exitUsage, "missing NODE")
}

func TestClusterSummary(t *testing.T) {
	since := time.Date(2026, 9, 21, 2, 50, 31, 0, time.Local)
	healthy := api.Node{ID: "n1", Role: "voter", Health: api.NodeHealthy}
	down := api.Node{ID: "n3", Role: "voter", Peer: "n3:7301", Health: api.NodeUnreachable, HealthSince: since}
	stopped := api.Node{ID: "n4", Role: "nonvoter", Health: api.NodeStopped, HealthSince: since}
	behind := api.Node{ID: "n5", Role: "voter", Health: api.NodeCatchingUp}
	blocked := api.Node{ID: "n6", Health: api.NodeUnhealthy, Problem: "n1 can't connect to n6"}
	works := api.Writes{Available: true}
	for _, test := range []struct {
		cluster api.Cluster
		want    string
	}{
		{
			api.Cluster{Writes: works, FailureTolerance: 1, Nodes: []api.Node{healthy, healthy, healthy}},
			"The cluster is available and can tolerate 1 more node failure.",
		},
		{
			api.Cluster{Writes: works, FailureTolerance: 2, Nodes: []api.Node{healthy, stopped}},
			"The cluster is available and can tolerate 2 more node failures.\n" +
				"n4 has been stopped since 2026-09-21 02:50:31. Restart it.",
		},
		{
			api.Cluster{Writes: works, Nodes: []api.Node{healthy, healthy, down}},
			"The cluster is available but cannot tolerate another node failure.\n" +
				"n3 has been unreachable since 2026-09-21 02:50:31. Start it, or check the firewall and its peer " +
				"address n3:7301. " +
				"If it is permanently lost, replace it with a new node.",
		},
		{
			api.Cluster{Writes: works, Nodes: []api.Node{healthy, healthy, behind}},
			"The cluster is available but cannot tolerate another node failure.\n" +
				"n5 is catching up. Do not stop another node until it is done.",
		},
		{
			api.Cluster{Writes: works, Nodes: []api.Node{healthy, blocked}},
			"The cluster is available but cannot tolerate another node failure.\n" +
				"n6 is unhealthy: n1 can't connect to n6.",
		},
		{
			api.Cluster{Writes: works, Nodes: []api.Node{healthy}},
			"The cluster is available but cannot tolerate a node failure: it has 1 voter, " +
				"and fault tolerance requires at least 3.",
		},
		{
			api.Cluster{
				Writes: api.Writes{Reason: "no leader can be reached: start n3"}, LeaderSince: since,
				Nodes: []api.Node{down},
			},
			"This node has had no leader since 2026-09-21 02:50:31. Writes are failing: no leader can be " +
				"reached: start n3.\n" +
				"n3 has been unreachable since 2026-09-21 02:50:31. Start it, or check the firewall and its peer " +
				"address n3:7301.",
		},
		{
			api.Cluster{Writes: api.Writes{Reason: "n1 can't be reached"}, Leader: "n1", Nodes: []api.Node{healthy}},
			"Writes through this node are failing: n1 can't be reached.",
		},
	} {
		test.cluster.ID = "C1"
		summary, _, _ := strings.Cut(showCluster(t, test.cluster), "\n\n")
		if diff := cmp.Diff(test.want, summary); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	}
}
