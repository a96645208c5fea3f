package raftlog

import (
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

const (
	// segmentBytes is the precision of the sizes. A size for each entry would need too much memory.
	segmentBytes = 64 << 10

	// entryOverhead is about what an entry needs on disk besides its data.
	entryOverhead = 128
)

// segment is a range of log entries.
type segment struct {
	first, last uint64
	bytes       int64
}

// logSizes knows the bytes of the entries in the log. It is safe for concurrent use.
type logSizes struct {
	mu       sync.Mutex
	segments []segment // the oldest first
}

func (s *logSizes) add(entries ...*raft.Log) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, entry := range entries {
		if n := len(s.segments); n == 0 || s.segments[n-1].bytes >= segmentBytes {
			s.segments = append(s.segments, segment{first: entry.Index})
		}
		newest := &s.segments[len(s.segments)-1]
		newest.last = entry.Index
		newest.bytes += int64(len(entry.Data)) + entryOverhead
	}
}

// remove forgets deleted entries. A segment counts in full until all of it is deleted.
func (s *logSizes) remove(first, last uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.segments = slices.DeleteFunc(s.segments, func(g segment) bool { return first <= g.first && g.last <= last })
	if len(s.segments) > 0 && first <= s.segments[0].first {
		s.segments[0].first = max(s.segments[0].first, last+1)
	}
}

// excess returns the index up to which the log must be deleted so that about keep bytes remain,
// or 0. The index is below limit.
func (s *logSizes) excess(keep int64, limit uint64) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, g := range slices.Backward(s.segments) {
		if keep <= 0 && g.last < limit {
			return g.last
		}
		keep -= g.bytes
	}
	return 0
}

// LogBytes returns the approximate size of the entries with an index above after and up to upTo.
// Call [Store.Recover] first.
func (s *Store) LogBytes(after, upTo uint64) (bytes int64) {
	s.log.sizes.mu.Lock()
	defer s.log.sizes.mu.Unlock()
	for _, g := range s.log.sizes.segments {
		if after < g.last && g.last <= upTo {
			bytes += g.bytes
		}
	}
	return bytes
}

// NewestSnapshot returns the index and the size of the newest snapshot, or zeros. It does not read
// the disk. Call [Store.Recover] first.
func (s *Store) NewestSnapshot() (index uint64, bytes int64) {
	if meta := s.snapshots.latest.Load(); meta != nil {
		return meta.Index, meta.Size
	}
	return 0, 0
}

// TrimLog deletes the oldest entries until about keep bytes remain. The argument keep must be more
// than 0. TrimLog keeps the last entry of the newest snapshot and all later ones. It can be called
// while Raft runs. An error is also reported to [Config.OnFailure].
func (s *Store) TrimLog(keep int64) error {
	snapshot, _ := s.NewestSnapshot()
	if last := s.log.sizes.excess(keep, snapshot); last > 0 {
		return s.log.DeleteRange(0, last)
	}
	return nil
}
