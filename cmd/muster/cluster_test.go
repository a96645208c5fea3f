package main

import (
	"strings"
	"testing"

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
		t.Errorf("%q, %v, want only the reason", out.String(), err)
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
