package main

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/internal/api"
)

func TestCluster(t *testing.T) {
	run(t, serveCluster(t), "cluster").want(exitOK, `
The cluster works, but does not survive the failure of a node: it has 2 voters, and needs 3 for that.

cluster C1, leader n1, term 3, commit index 42

NODE  STATE     ROLE      GOSSIP  APPLIED  LAST CONTACT  HTTP                  PEER           GOSSIP ADDRESS  ZONE   VERSION
n1    leader    voter     alive   42       0s            http://10.0.0.1:7300  10.0.0.1:7301  10.0.0.1:7302   eu-1a  v1.2.3
n2    follower  voter     alive   41       8ms           http://10.0.0.2:7300  10.0.0.2:7301  10.0.0.2:7302   -      v1.2.3
n3    unknown   nonvoter  dead    0        -             -                     10.0.0.3:7301  -               -      -
`)
}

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

func TestClusterShowsRaftIDsIfNamesAreAmbiguous(t *testing.T) {
	for _, test := range []struct {
		nodes []api.Node
		want  bool
	}{
		{[]api.Node{{ID: "n1", RaftID: "R1"}, {ID: "n2", RaftID: "R2"}}, false},
		{[]api.Node{{ID: "n1", RaftID: "R1"}, {ID: "n1", RaftID: "R2"}}, true},
		{[]api.Node{{ID: "n1", RaftID: "R1"}, {ID: "R1", RaftID: "R2"}}, true},
	} {
		var table strings.Builder
		if err := showCluster(&table, api.Response[api.Cluster]{Body: api.Cluster{ID: "C1", Nodes: test.nodes}}); err != nil {
			t.Fatal(err)
		}
		if got := strings.Contains(table.String(), "RAFT ID") && strings.Contains(table.String(), "R2"); got != test.want {
			t.Errorf("the table shows Raft ids: %t, want %t\n%s", got, test.want, &table)
		}
	}
}

func TestClusterEvents(t *testing.T) {
	addr := serveCluster(t)
	r := run(t, addr, "cluster events --since 12h --limit 3").wantSuccess()
	for _, want := range []string{
		"1 election, 1 start of nodes, 1 after a crash\n",
		"n1    started with version v2 instead of v1; it had crashed or was killed, and last ran at ",
		"n2    became the leader in term 8: the leader n1 was lost\n",
		"n3    stopped; version v1\n",
	} {
		if !strings.Contains(r.stdout, want) {
			t.Errorf("%q is missing in\n%s", want, r.stdout)
		}
	}
	run(t, addr, "cluster events --since yesterday").wantError(exitUsage, "since")
	run(t, addr, "cluster events --since 1h --until 2h").wantError(exitUsage, "is before since")
}

func TestDescribeEvent(t *testing.T) {
	at := time.Date(2026, 9, 21, 2, 50, 31, 0, time.Local)
	for want, event := range map[string]api.ClusterEvent{
		"lost its vote":                {Type: "lost_vote"},
		"has not answered this leader": {Type: "node_unreachable"},
		"v1 at 2026-09-21 02:50:31":    {Type: "node_started", Version: "v1", StartedAt: at, Time: at.Add(time.Hour)},
	} {
		if got := describeEvent(event); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestClusterInit(t *testing.T) {
	addr := serveCluster(t)
	run(t, addr, "cluster init").wantError(exitConflict, "the node has heard of cluster C0")
	run(t, addr, "cluster init --force").want(exitOK, "n1, n2 formed the new cluster C1\n")
}

// A node without a cluster has no leader and no other nodes to show.
func TestClusterOfANodeThatWaitsForOne(t *testing.T) {
	var out strings.Builder
	response := api.Response[api.Cluster]{Body: api.Cluster{Writes: api.Writes{Reason: "1 of the 3 expected voters have met"}}}
	if err := showCluster(&out, response); err != nil || out.String() != response.Body.Writes.Reason+"\n" {
		t.Errorf("%q, %v", out.String(), err)
	}
}

func TestClusterTransferAndRemove(t *testing.T) {
	addr := serveCluster(t)
	run(t, addr, "cluster transfer").want(exitOK, "n2 is now the leader\n")
	run(t, addr, "cluster transfer n3").want(exitOK, "n3 is now the leader\n")
	run(t, addr, "cluster transfer n3 -o json").want(exitOK, "{\n  \"leader\": \"n3\"\n}\n")
	run(t, addr, "cluster transfer n3 n2").wantError(exitUsage, "unexpected argument")

	run(t, addr, "cluster remove n3").want(exitOK, "removed n3 (R1)\n")
	run(t, addr, "cluster remove n1").wantError(exitConflict, "would lose its quorum")
	run(t, addr, "cluster remove n1 --force").want(exitOK, "removed n1 (R1)\n")
	run(t, addr, "cluster remove").wantError(exitUsage, "NODE is missing")
}
