package raftlog

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"
)

// This is a bug of hashicorp/raft. If this test fails, dropDivergentLog and checkInstall may no longer be needed.
func TestRaftAloneCannotInstallSnapshotOverDivergentLog(t *testing.T) {
	store := raft.NewInmemStore()
	address, own := raft.NewInmemTransport("node-1")
	_, peer := raft.NewInmemTransport("node-2")
	peer.Connect(address, own)
	r, err := raft.NewRaft(raftConfig("node-1"), new(testFSM), store, store, raft.NewInmemSnapshotStore(), own)
	if err != nil {
		t.Fatal(err)
	}
	f := &follower{t: t, raft: r, address: address, transport: peer}
	defer f.stop()
	f.appendFirst(10)
	for range 3 {
		if err := f.installSnapshot(2, 8, 2); err != nil {
			t.Fatal(err)
		}
		if f.append(2, 8, 2, 9, commands(2, 9, 9)...) {
			t.Fatal("the entry after the snapshot was accepted")
		}
	}
}

func TestSnapshotOverDivergentLogEndsNodeAndRestartRecovers(t *testing.T) {
	n := newTestNode(t)
	s, fsm := n.open(), new(testFSM)
	f := n.startRaft(s, fsm)
	f.appendFirst(10) // Entries 2 to 10 are not committed.
	n.must(f.installSnapshot(2, 8, 2))
	requireError(t, n.waitForFailure(), ErrLogDivergent,
		"entry 8 has term 1 in the log and term 2 in the snapshot", "the next start")
	fsm.requireRestored(t, "snapshot 8")
	f.stop()
	n.close(s)

	s, fsm = n.open(), new(testFSM)
	if checkpoint, err := s.Recover(8); err != nil || !checkpoint {
		t.Fatalf("start from the checkpoint: %t, %v, want true", checkpoint, err)
	}
	f = n.startRaft(s, fsm, fromCheckpoint)
	if !f.append(2, 8, 2, 9, commands(2, 9, 9)...) {
		t.Error("the entry after the snapshot was rejected")
	}
	fsm.waitForApplied(t, "2/9")
	f.stop()
	n.close(s)
}

func TestInstallSnapshotThatFitsTheLog(t *testing.T) {
	for name, index := range map[string]uint64{"within the log": 8, "after the log": 50} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			s := n.open()
			f := n.startRaft(s, new(testFSM))
			f.appendFirst(10)
			for range 2 * maxRepeatedInstalls {
				n.must(f.installSnapshot(2, index, 1))
			}
			last := max(index, 10)
			if !f.append(2, last, 1, last, commands(2, last+1, last+1)...) {
				t.Error("the next entry was rejected")
			}
			f.stop()
			n.close(s)
			n.must(n.failure())
		})
	}
}

func TestRepeatedInstallOfSameSnapshotEndsNode(t *testing.T) {
	n := newTestNode(t)
	n.use(func(s *Store) {
		n.createSnapshot(s, 8, 2)
		n.must(s.Log().StoreLogs(commands(2, 9, 12)))
	})
	s := n.open()
	f := n.startRaft(s, new(testFSM), fromCheckpoint)
	for range maxRepeatedInstalls {
		n.must(n.failure())
		if f.append(3, 8, 2, 8, commands(3, 9, 9)...) {
			t.Fatal("hashicorp/raft accepted an entry that contradicts the first one of its log")
		}
		n.must(f.installSnapshot(3, 8, 2))
	}
	requireError(t, n.waitForFailure(), ErrCorrupt, "ends at 8", "up to 12", joinAgain)
	f.stop()
	n.close(s)
}

func TestSnapshotThatCannotBeRestored(t *testing.T) {
	errRestore := errors.New("restore a snapshot: it has format 9")
	t.Run("at the start", func(t *testing.T) { // Raft alone would use the older snapshot.
		n := newTestNode(t)
		s := n.open()
		n.must(s.Log().StoreLogs(commands(1, 1, 9)))
		n.createSnapshot(s, 4, 1)
		n.createSnapshot(s, 8, 1)
		_, err := n.tryStartRaft(s, &testFSM{restoreErr: errRestore})
		requireError(t, err, errRestore)
		n.close(s)
	})
	t.Run("from the leader", func(t *testing.T) {
		n := newTestNode(t)
		s := n.open()
		f := n.startRaft(s, &testFSM{restoreErr: errRestore})
		if err := f.installSnapshot(2, 8, 2); err == nil {
			t.Error("the leader received a success")
		}
		requireError(t, n.waitForFailure(), errRestore)
		f.stop()
		n.close(s)
	})
}
