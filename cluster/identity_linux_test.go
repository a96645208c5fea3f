package cluster_test

import (
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/test/testcluster"
)

// The power fails directly after a node has voted to form a cluster. The vote must survive, or the node could vote again.
func TestBootstrapVoteSurvivesAPowerFailure(t *testing.T) {
	disk := testcluster.NewDisk(t, 16)
	if err := cluster.Vote(disk.Path, "first"); err != nil {
		t.Fatal(err)
	}
	disk.CutPower()
	disk.Restore()
	id, err := cluster.VotedFor(disk.Path)
	if err != nil || id != "first" {
		t.Errorf("the node has voted for %q, %v", id, err)
	}
	if err := cluster.Vote(disk.Path, "second"); err == nil {
		t.Error("the node votes for a second cluster")
	}
}
