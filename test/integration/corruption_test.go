package integration

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/store/checkpoint"
	"github.com/musterhq/muster/test/testcluster"
)

// corruptCheckpoint changes an instance in the checkpoint of a stopped node.
// The checksums are valid, as after an error in the memory of the node.
func corruptCheckpoint(t *testing.T, dataDir, service, id string) {
	t.Helper()
	file, err := checkpoint.Open(filepath.Join(dataDir, "state.db"))
	if err != nil {
		t.Fatal(err)
	}
	state, err := file.Load()
	if err != nil {
		t.Fatal(err)
	}
	before, err := state.Registry.Instance(service, id)
	if err != nil {
		t.Fatal(err)
	}
	after := before.Clone()
	after.Port++
	txn := state.Registry.Txn()
	txn.Restore(after)
	txn.SetIndex(state.Index)
	state.Registry = txn.Commit()
	if err := errors.Join(file.Save(state), file.Close()); err != nil {
		t.Fatal(err)
	}
}

func TestNodeWithCorruptedStateExitsAndJoinsAgain(t *testing.T) {
	t.Parallel()
	// The node can return after the leader has missed it for 10 s.
	// On a busy machine, there would be elections meanwhile.
	c := testcluster.StartProcesses(t, 3, testcluster.StableLeader)
	node := c.Others(c.Leader())[0]
	register(t, c.Leader().HTTP, "payments", "p1")
	testcluster.RequireSameState(t, c)
	if err := node.Stop(); err != nil {
		t.Fatal(err)
	}
	corruptCheckpoint(t, node.DataDir, "payments", "p1")
	node.Start()
	if status := node.AwaitExit(); status != 1 || !strings.Contains(node.Log(), "other_hashes") {
		t.Fatalf("exit status %d, want 1 and the state hashes in the log:\n%s", status, node.Log())
	}
	node.Start()
	c.AwaitReady()
	waitForMembers(t, c.Leader(), "n1:voter", "n2:voter", "n3:voter")
	testcluster.RequireSameState(t, c)
}
