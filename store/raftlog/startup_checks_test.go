package raftlog

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/musterhq/muster/cluster/consensus/workaround"
)

const timeout = 30 * time.Second // The machine may be busy.

// prepareStart does what package cluster does before it starts Raft.
func prepareStart(s *Store, applied uint64) (fromCheckpoint bool, err error) {
	if err := workaround.DeleteReplacedLog(s.Log(), s.Snapshots()); err != nil {
		return false, err
	}
	return s.Recover(applied)
}

func TestRecover(t *testing.T) {
	type snapshot struct{ index, term uint64 }
	for name, test := range map[string]struct {
		applied   uint64
		log       []*raft.Log
		snapshots []snapshot

		wantSnapshot bool // start from the snapshot
		wantLogGone  bool
		wantErr      error
		wantText     string
	}{
		"new node":                         {},
		"checkpoint within the log":        {applied: 5, log: commands(1, 1, 9)},
		"checkpoint at the end of the log": {applied: 9, log: commands(1, 1, 9)},
		"complete log without checkpoint":  {log: commands(1, 1, 9)},
		"checkpoint after the snapshot":    {applied: 8, log: commands(1, 3, 9), snapshots: []snapshot{{6, 1}}},
		"checkpoint at the snapshot":       {applied: 6, log: commands(1, 3, 9), snapshots: []snapshot{{6, 1}}},
		"checkpoint before the snapshot": {
			applied: 5, log: commands(1, 3, 9), snapshots: []snapshot{{6, 1}}, wantSnapshot: true,
		},
		"snapshot without checkpoint":      {log: commands(1, 7, 9), snapshots: []snapshot{{6, 1}}, wantSnapshot: true},
		"checkpoint at a snapshot, no log": {applied: 6, snapshots: []snapshot{{6, 1}}},
		"snapshot installed but not restored": {
			applied: 5, log: commands(1, 1, 5), snapshots: []snapshot{{20, 2}}, wantSnapshot: true, wantLogGone: true,
		},
		"log with a gap before the snapshot's end": {
			applied: 22, log: append(commands(1, 1, 5), commands(2, 21, 23)...), snapshots: []snapshot{{20, 2}},
		},
		"two snapshots": {
			applied: 7, log: commands(1, 1, 9), snapshots: []snapshot{{4, 1}, {8, 1}}, wantSnapshot: true,
		},
		"divergent log": {applied: 8, log: commands(1, 2, 10), snapshots: []snapshot{{8, 2}}, wantLogGone: true},
		"divergent log and old checkpoint": {
			applied: 3, log: commands(1, 2, 10), snapshots: []snapshot{{8, 2}}, wantLogGone: true, wantSnapshot: true,
		},
		"log ends before the snapshot": {
			applied: 8, log: commands(1, 2, 7), snapshots: []snapshot{{8, 2}}, wantLogGone: true,
		},

		"checkpoint after the log": {
			applied: 10, log: commands(1, 1, 9), wantErr: errLogLost, wantText: "index 10",
		},
		"checkpoint after log and snapshot": {
			applied: 10, log: commands(1, 5, 9), snapshots: []snapshot{{8, 1}}, wantErr: errLogLost,
			wantText: "entries 5 to 9",
		},
		"checkpoint only": {applied: 1, wantErr: errLogLost, wantText: "no entries"},
		"checkpoint after a divergent log": {
			applied: 9, log: commands(1, 1, 9), snapshots: []snapshot{{8, 2}}, wantErr: errLogLost,
			wantText: "no entries",
		},
		"gap between snapshot and log": {
			applied: 9, log: commands(1, 8, 9), snapshots: []snapshot{{6, 1}}, wantErr: errSnapshotMissing,
			wantText: "index 6",
		},
		"log without its first entry": {
			applied: 9, log: commands(1, 2, 9), wantErr: errSnapshotMissing, wantText: "entries 2 to 9",
		},
		"log without its first entry, no checkpoint": {log: commands(1, 2, 9), wantErr: errSnapshotMissing},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			n.use(func(s *Store) {
				n.must(s.Log().StoreLogs(test.log))
				for _, snapshot := range test.snapshots {
					n.createSnapshot(s, snapshot.index, snapshot.term)
				}
			})
			s := n.open()
			defer n.close(s)
			fromCheckpoint, err := prepareStart(s, test.applied)
			if test.wantErr != nil {
				requireError(t, err, test.wantErr, test.wantText, joinAgain)
				return
			}
			n.must(err)
			if fromCheckpoint == test.wantSnapshot {
				t.Errorf("start from the checkpoint: %v, want %t", fromCheckpoint, !test.wantSnapshot)
			}
			log, err := s.extent()
			if gone := log.Last == 0; err != nil || gone != (test.wantLogGone || len(test.log) == 0) {
				t.Errorf("the log has %s, %v, want it empty: %t", log, err, test.wantLogGone || len(test.log) == 0)
			}
		})
	}
}

func TestRecoverWithCorruptedEntry(t *testing.T) {
	for name, test := range map[string]struct {
		corrupted []uint64
		refused   string
		want      extent
	}{
		"before the end of the snapshot": {corrupted: []uint64{2, 4}, want: extent{5, 9, 1}},
		"at the end of the snapshot":     {corrupted: []uint64{6}, refused: "entry 6"},
		"after the snapshot":             {corrupted: []uint64{7}, refused: "entry 7"},
		"at the end of the log":          {corrupted: []uint64{9}, refused: "entry 9"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			n.use(func(s *Store) {
				n.must(s.Log().StoreLogs(commands(1, 1, 9)))
				n.createSnapshot(s, 6, 1)
			})
			n.corruptEntries(test.corrupted...)
			s, err := n.tryOpen()
			if err == nil {
				defer n.close(s)
				_, err = prepareStart(s, 6)
			}
			if test.refused != "" {
				requireError(t, err, errCorrupt, test.refused, "checksum", joinAgain)
				return
			}
			n.must(err)
			if log, err := s.extent(); log != test.want || err != nil {
				t.Errorf("the log has %s, %v, want %s", log, err, test.want)
			}
			for _, index := range test.corrupted {
				if strings.Count(n.output.String(), fmt.Sprintf("index=%d", index)) != 1 {
					t.Errorf("entry %d was not logged:\n%s", index, n.output.String())
				}
			}
			n.startRaft(s, new(testFSM)).stop()
		})
	}
}

func TestRecoverWithMissingEntry(t *testing.T) {
	n := newTestNode(t)
	n.use(func(s *Store) {
		n.must(s.Log().StoreLogs(commands(1, 1, 9)))
		n.must(s.Log().DeleteRange(4, 4))
	})
	s := n.open()
	defer n.close(s)
	_, err := s.Recover(0)
	requireError(t, err, errCorrupt, "entry 4", joinAgain)
}

func TestRaftContinuesAfterRecover(t *testing.T) {
	n := newTestNode(t)
	n.use(func(s *Store) {
		n.must(s.Log().StoreLogs(commands(1, 1, 9)))
		n.createSnapshot(s, 6, 1)
	})
	for _, test := range []struct {
		applied  uint64
		restored []string
	}{{6, nil}, {2, []string{"6"}}} {
		s, fsm := n.open(), new(testFSM)
		checkpoint, err := s.Recover(test.applied)
		n.must(err)
		f := n.startRaft(s, fsm, func(c *raft.Config) { c.NoSnapshotRestoreOnStart = checkpoint })
		if !f.append(1, 9, 1, 9) {
			t.Error("a heartbeat was rejected")
		}
		fsm.waitForApplied(t, "1/7", "1/8", "1/9")
		fsm.requireRestored(t, test.restored...)
		f.stop()
		n.close(s)
	}
}

func TestOpenRefusesLogThatLostEntriesWhileClosed(t *testing.T) {
	n := newTestNode(t)
	n.use(func(s *Store) { n.must(s.Log().StoreLogs(commands(1, 1, 9))) })
	n.editLog(func(logs *bbolt.Bucket) error { return logs.Delete(binary.BigEndian.AppendUint64(nil, 9)) })
	n.requireRefusal(errCorrupt,
		"contained entries 1 to 9 (term 1) when it was closed, but now contains entries 1 to 8", joinAgain)
}

func TestOpenAfterCrash(t *testing.T) {
	n := newTestNode(t)
	s := n.open()
	n.must(s.Log().StoreLogs(commands(1, 1, 9)))
	n.must(s.release())
	n.use(func(s *Store) {
		if log, err := s.extent(); log != (extent{1, 9, 1}) || err != nil {
			t.Errorf("the log has %s, %v, want the entries 1 to 9", log, err)
		}
	})
}

func TestOpenRefusesMissingLog(t *testing.T) {
	for name, lose := range map[string]func(path string) error{
		"removed":   os.Remove,
		"truncated": func(path string) error { return os.Truncate(path, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			n.use(func(*Store) {})
			n.must(lose(n.path("raft.db")))
			n.requireRefusal(errLogLost, n.path("raft.db"), "missing or empty", joinAgain)
			n.requireRefusal(errLogLost) // The first try must not have created it.
		})
	}
}

func TestOpenRefusesTruncatedLog(t *testing.T) {
	n := newTestNode(t)
	n.use(func(s *Store) { n.must(s.Log().StoreLogs(commands(1, 1, 500))) })
	good, err := os.ReadFile(n.path("raft.db"))
	n.must(err)
	page := os.Getpagesize()
	for _, size := range []int{1, 100, page, 2 * page, 3 * page, 4*page + 1} {
		n.must(os.WriteFile(n.path("raft.db"), good[:size], 0o600))
		n.requireRefusal(errCorrupt, n.path("raft.db"), joinAgain)
	}
}

func TestOpenRefusesFilesOfAnotherNode(t *testing.T) {
	n := newTestNode(t)
	n.use(func(s *Store) { n.must(s.Stable().SetUint64([]byte("CurrentTerm"), 7)) })
	n.raftID = "node-9"
	n.requireRefusal(errWrongNode, "node-1", "node-9", joinAgain)
	n.isNew = true // as if node.json were lost
	n.requireRefusal(errWrongNode, "no node.json")

	n = newTestNode(t)
	n.use(func(s *Store) { n.createSnapshot(s, 8, 1) })
	n.must(os.Remove(n.path("raft.db")))
	n.isNew = true
	n.requireRefusal(errWrongNode, "no node.json")
}

func TestOpenAfterCrashDuringFirstStart(t *testing.T) {
	n := newTestNode(t)
	n.use(func(*Store) {})
	n.isNew, n.raftID = true, "node-2" // The first identity was never written.
	n.use(func(*Store) {})
	n.must(os.Truncate(n.path("raft.db"), 0))
	n.isNew, n.raftID = true, "node-3"
	n.use(func(*Store) {})
	n.use(func(*Store) {})
}

func TestOpenRefusesNewerFormat(t *testing.T) {
	n := newTestNode(t)
	n.use(func(s *Store) { n.must(s.stable.update(func(r *stableRecord) { r.Format = fileFormat + 1 })) })
	n.requireRefusal(ErrNewerFormat, n.path("raft.db"), "format 2", "upgrade Muster")
}

// hashicorp/raft writes a snapshot from the leader to disk before the state machine restores it. After a crash in
// between, only the checkpoint says what was applied.
func TestSnapshotThatWasNotRestoredIsRestoredAtStart(t *testing.T) {
	n := newTestNode(t)
	s := n.open()
	f := n.startRaft(s, new(testFSM))
	f.appendFirst(5)
	n.createSnapshot(s, 20, 2)
	f.stop()
	n.close(s)

	s, fsm := n.open(), new(testFSM)
	checkpoint, err := s.Recover(5)
	if err != nil || checkpoint {
		t.Fatalf("start from the checkpoint: %v, %v, want false", checkpoint, err)
	}
	f = n.startRaft(s, fsm)
	fsm.requireRestored(t, "20")
	if !f.append(2, 20, 2, 20) {
		t.Error("a heartbeat was rejected")
	}
	f.stop()
	n.close(s)
}

// BenchmarkRecover measures a start with as many log entries as Raft keeps before a snapshot.
func BenchmarkRecover(b *testing.B) {
	n := newTestNode(b)
	s := n.open()
	entries := commands(1, 1, 10240)
	for _, entry := range entries {
		entry.Data = bytes.Repeat([]byte("x"), 300)
	}
	for chunk := range slices.Chunk(entries, 64) {
		n.must(s.Log().StoreLogs(chunk))
	}
	n.createSnapshot(s, 10240, 1)
	for b.Loop() {
		if checkpoint, err := s.Recover(10240); err != nil || !checkpoint {
			b.Fatal(checkpoint, err)
		}
	}
	n.close(s)
}

func TestFailedBootstrapCanBeRepeated(t *testing.T) {
	for term, want := range map[uint64]bool{1: false, 2: true} {
		n := newTestNode(t)
		n.use(func(s *Store) { n.must(s.Stable().SetUint64([]byte(currentTermKey), term)) })
		n.use(func(s *Store) {
			_, err := s.Recover(0)
			n.must(err)
			if got, err := raft.HasExistingState(s.Log(), s.Stable(), s.Snapshots()); got != want || err != nil {
				t.Errorf("with the term %d and no entry, Raft finds a state: %t, %v; want %t", term, got, err, want)
			}
		})
	}
}
