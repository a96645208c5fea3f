package raftlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/testutil"
)

func TestLogReturnsEntriesUnchanged(t *testing.T) {
	n := newTestNode(t)
	s := n.open()
	defer n.close(s)
	rapid.Check(t, func(t *rapid.T) {
		entry := raft.Log{
			Index: rapid.Uint64Range(1, 1<<40).Draw(t, "index"), Term: rapid.Uint64().Draw(t, "term"),
			Type:       raft.LogType(rapid.Byte().Draw(t, "type")),
			Data:       rapid.SliceOf(rapid.Byte()).Draw(t, "data"),
			Extensions: rapid.SliceOf(rapid.Byte()).Draw(t, "extensions"),
		}
		if rapid.Bool().Draw(t, "has a time") {
			entry.AppendedAt = time.Unix(rapid.Int64Range(0, 1<<35).Draw(t, "s"),
				rapid.Int64Range(0, 1e9-1).Draw(t, "ns"))
		}
		stored := entry
		if err := s.Log().StoreLog(&stored); err != nil {
			t.Fatal(err)
		}
		var got raft.Log
		if err := s.Log().GetLog(entry.Index, &got); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff([]raft.Log{entry, entry}, []raft.Log{stored, got}, cmpopts.EquateEmpty()); diff != "" {
			t.Fatalf("the entry of the caller and the one that was read (-want +got):\n%s", diff)
		}
	})
}

// All these entries are valid for bbolt and for its encoding.
func TestCorruptedEntryIsFatal(t *testing.T) {
	for name, corrupt := range map[string]func(entry *raft.Log){
		"term":            func(e *raft.Log) { e.Term ^= 4 },
		"type":            func(e *raft.Log) { e.Type = raft.LogNoop },
		"data":            func(e *raft.Log) { e.Data[0] ^= 1 },
		"shorter data":    func(e *raft.Log) { e.Data = e.Data[:1] },
		"time":            func(e *raft.Log) { e.AppendedAt = e.AppendedAt.Add(1) },
		"checksum":        func(e *raft.Log) { e.Extensions[0] ^= 1 },
		"no checksum":     func(e *raft.Log) { e.Extensions = nil },
		"half a checksum": func(e *raft.Log) { e.Extensions = e.Extensions[:2] },
		"data in extension": func(e *raft.Log) {
			e.Extensions = append(e.Data[1:], e.Extensions...)
			e.Data = e.Data[:1]
		},
		"index":         func(e *raft.Log) { e.Index++ },
		"another entry": func(e *raft.Log) { *e = *withChecksum(commands(2, 6, 6)[0]) },
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			entry := withChecksum(commands(2, 5, 5)[0])
			corrupt(entry)
			n.use(func(s *Store) {
				n.must(s.Log().StoreLogs(commands(2, 1, 9)))
				n.must(s.bolt.StoreLog(entry))
			})
			if entry.Index != 5 {
				n.editLog(func(logs *bbolt.Bucket) error {
					key := func(index uint64) []byte { return binary.BigEndian.AppendUint64(nil, index) }
					return logs.Put(key(5), bytes.Clone(logs.Get(key(entry.Index))))
				})
			}
			s := n.open()
			defer n.close(s)
			var got raft.Log
			requireError(t, s.Log().GetLog(5, &got), errCorrupt, "entry 5", n.path("raft.db"), joinAgain)
			requireError(t, n.failure(), errCorrupt)
			if s.Log().GetLog(4, &got) == nil || s.Log().StoreLogs(commands(2, 10, 10)) == nil {
				t.Error("the log can still be used")
			}
		})
	}
}

func TestMissingEntryIsNotFatal(t *testing.T) {
	n := newTestNode(t)
	n.use(func(s *Store) {
		n.must(s.Log().StoreLogs(commands(2, 5, 9)))
		for _, index := range []uint64{0, 4, 10} {
			if err := s.Log().GetLog(index, new(raft.Log)); err != raft.ErrLogNotFound { // Raft compares it like this.
				t.Errorf("entry %d: %v, want raft.ErrLogNotFound", index, err)
			}
		}
	})
	n.must(n.failure())
}

var errDisk = errors.New("input/output error")

// failingDisk fails one write. Later writes succeed, like on Linux after a failed fsync.
type failingDisk struct {
	raft.LogStore
	raft.StableStore
	failNext atomic.Bool
	writes   atomic.Int32 // after the failure
}

func injectFailures(s *Store) *failingDisk {
	d := &failingDisk{LogStore: s.bolt, StableStore: s.bolt}
	s.log.bolt, s.stable.bolt = d, d
	return d
}

func (d *failingDisk) write(f func() error) error {
	if d.failNext.CompareAndSwap(true, false) {
		d.writes.Store(0)
		return errDisk
	}
	d.writes.Add(1)
	return f()
}

func (d *failingDisk) StoreLogs(entries []*raft.Log) error {
	return d.write(func() error { return d.LogStore.StoreLogs(entries) })
}

func (d *failingDisk) DeleteRange(first, last uint64) error {
	return d.write(func() error { return d.LogStore.DeleteRange(first, last) })
}

func (d *failingDisk) Set(key, value []byte) error {
	return d.write(func() error { return d.StableStore.Set(key, value) })
}

func TestNoWriteAfterFailedWrite(t *testing.T) {
	writes := map[string]func(s *Store) error{
		"append":      func(s *Store) error { return s.log.StoreLogs(commands(1, 1, 3)) },
		"delete":      func(s *Store) error { return s.Log().DeleteRange(1, 3) },
		"update term": func(s *Store) error { return s.Stable().SetUint64(termKey, 9) },
		"vote": func(s *Store) error {
			return errors.Join(s.Stable().SetUint64(voteTerm, 9), s.Stable().Set(voteReceiver, []byte("node-2")))
		},
	}
	for name, write := range writes {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			s := n.open()
			disk := injectFailures(s)
			disk.failNext.Store(true)
			requireError(t, write(s), errDisk)
			for name, write := range writes {
				if err := write(s); !errors.Is(err, errDisk) {
					t.Errorf("%s after the failure: %v, want %v", name, err, errDisk)
				}
			}
			if writes := disk.writes.Load(); writes > 0 || len(n.failures) != 1 {
				t.Errorf("%d writes reached the disk after the failure, %d failures were reported, want 0 and 1",
					writes, len(n.failures))
			}
			requireError(t, n.failure(), errDisk, n.path("raft.db"))
			n.close(s)
		})
	}
}

func TestFailedWriteOnLeaderEndsNode(t *testing.T) {
	n := newTestNode(t)
	s := n.open()
	disk := injectFailures(s)
	f := n.startRaft(s, new(testFSM), func(c *raft.Config) {
		c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = 50*time.Millisecond, 50*time.Millisecond,
			50*time.Millisecond
	})
	n.must(f.raft.BootstrapCluster(servers(n.raftID)).Error())
	testutil.Eventually(t, timeout, func() error { return f.raft.Apply([]byte("first"), time.Second).Error() })
	disk.failNext.Store(true)
	if err := f.raft.Apply([]byte("second"), time.Second).Error(); err == nil {
		t.Error("the entry was acknowledged")
	}
	requireError(t, n.waitForFailure(), errDisk, n.path("raft.db"))
	f.stop()
	n.close(s)
}

func TestFollowerAcknowledgesNothingAfterFailedWrite(t *testing.T) {
	n := newTestNode(t)
	s := n.open()
	disk := injectFailures(s)
	f := n.startRaft(s, new(testFSM))
	f.appendFirst(2)
	disk.failNext.Store(true)
	for range 3 {
		if f.append(1, 2, 1, 0, commands(1, 3, 3)...) {
			t.Error("an entry was acknowledged")
		}
	}
	requireError(t, n.failure(), errDisk)
	f.stop()
	n.close(s)
}

// hashicorp/raft would panic in both cases.
func TestStorageFailureDoesNotPanic(t *testing.T) {
	t.Run("write the term", func(t *testing.T) {
		n := newTestNode(t)
		s := n.open()
		disk := injectFailures(s)
		f := n.startRaft(s, new(testFSM))
		disk.failNext.Store(true)
		if f.append(4, 0, 0, 0, commands(4, 1, 2)...) {
			t.Error("the node follows a leader whose term it could not write")
		}
		requireError(t, n.waitForFailure(), errDisk, "term and vote")
		f.stop()
		n.close(s)
	})
	t.Run("read an entry", func(t *testing.T) {
		n := newTestNode(t)
		s, fsm := n.open(), new(testFSM)
		f := n.startRaft(s, fsm)
		f.appendFirst(2000) // more than the cache holds
		entry := withChecksum(commands(1, 3, 3)[0])
		entry.Data[0] ^= 1
		n.must(s.bolt.StoreLog(entry))
		_ = f.append(1, 2000, 1, 2000)
		requireError(t, n.waitForFailure(), errCorrupt, "entry 3", joinAgain)
		f.stop()
		if slices.Contains(fsm.applied, string(entry.Data)) {
			t.Error("the corrupted entry was applied")
		}
		n.close(s)
	})
}

func BenchmarkStoreLogs(b *testing.B) {
	for name, store := range map[string]func(s *Store) raft.LogStore{
		"with checksums":    (*Store).Log,
		"without checksums": func(s *Store) raft.LogStore { return s.bolt },
	} {
		b.Run(name, func(b *testing.B) {
			n := newTestNode(b)
			s, index := n.open(), uint64(0)
			for b.Loop() {
				n.must(store(s).StoreLogs(commands(1, index+1, index+64)))
				index += 64
			}
			n.must(s.release())
		})
	}
}
