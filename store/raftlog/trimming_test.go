package raftlog

import (
	"math"
	"testing"

	"github.com/hashicorp/raft"
)

// largeCommands returns entries that count as size bytes each.
func largeCommands(size int, first, last uint64) []*raft.Log {
	entries := commands(1, first, last)
	for _, entry := range entries {
		entry.Data = make([]byte, size-entryOverhead)
	}
	return entries
}

func TestBytesOfTheLogAreKnownAfterDeletionsAndRestarts(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	want := func(s *Store, after, upTo uint64, segments int64) {
		t.Helper()
		if got := s.LogBytes(after, upTo); got != segments*segmentBytes {
			t.Errorf("the entries after %d up to %d have %d bytes, want %d", after, upTo, got, segments*segmentBytes)
		}
	}
	n.use(func(s *Store) {
		n.must(s.Log().StoreLogs(largeCommands(segmentBytes/2, 1, 20)))
		want(s, 0, math.MaxUint64, 10)
		want(s, 4, 10, 3)
		n.createSnapshot(s, 10, 1)
		n.must(s.Log().DeleteRange(17, 20))
		n.must(s.Log().DeleteRange(1, 3)) // ends within a segment
		n.must(s.Log().DeleteRange(4, 4))
		want(s, 0, math.MaxUint64, 6)
	})
	n.use(func(s *Store) {
		_, err := s.Recover(0)
		n.must(err)
		want(s, 0, math.MaxUint64, 6)
		if index, bytes := s.NewestSnapshot(); index != 10 || bytes != 2 {
			t.Errorf("the newest snapshot ends at %d and has %d bytes, want 10 and 2", index, bytes)
		}
	})
}

func TestTrimKeepsTheNewestBytesAndWhatNoSnapshotIncludes(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.use(func(s *Store) {
		n.must(s.Log().StoreLogs(largeCommands(segmentBytes, 1, 10)))
		for _, step := range []struct{ snapshot, first uint64 }{{0, 1}, {4, 4}, {10, 8}} {
			if step.snapshot > 0 {
				n.createSnapshot(s, step.snapshot, 1)
			}
			n.must(s.TrimLog(3 * segmentBytes))
			if log, err := s.extent(); err != nil || log.First != step.first || log.Last != 10 {
				t.Errorf("with a snapshot at %d the log has %s (%v), want %d to 10", step.snapshot, log,
					err, step.first)
			}
		}
	})
}
