package raftlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
	"go.uber.org/goleak"

	"github.com/musterhq/muster/internal/testutil"
)

const timeout = 30 * time.Second // The machine may be busy.

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// testNode is a node with a data directory.
type testNode struct {
	t      testing.TB
	dir    string
	raftID string
	isNew  bool
	output strings.Builder // of the logger

	mu       sync.Mutex
	failures []error
}

func newTestNode(t testing.TB) *testNode {
	return &testNode{t: t, dir: t.TempDir(), raftID: "node-1", isNew: true}
}

func (n *testNode) path(names ...string) string {
	return filepath.Join(append([]string{n.dir, "raft"}, names...)...)
}

func (n *testNode) tryOpen() (*Store, error) {
	s, err := Open(Config{
		DataDir: n.dir, RaftID: n.raftID, New: n.isNew,
		OnFailure: func(err error) {
			n.mu.Lock()
			defer n.mu.Unlock()
			n.failures = append(n.failures, err)
		},
		Logger:     slog.New(slog.NewTextHandler(&n.output, nil)),
		RaftLogger: hclog.NewNullLogger(),
	})
	n.isNew = n.isNew && err != nil
	return s, err
}

func (n *testNode) open() *Store {
	n.t.Helper()
	s, err := n.tryOpen()
	n.must(err)
	return s
}

func (n *testNode) close(s *Store) {
	n.t.Helper()
	n.must(s.Close())
}

// use opens the store, calls f, and closes the store.
func (n *testNode) use(f func(*Store)) {
	n.t.Helper()
	s := n.open()
	f(s)
	n.close(s)
}

func (n *testNode) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// failure returns the errors that were reported to OnFailure.
func (n *testNode) failure() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return errors.Join(n.failures...)
}

func (n *testNode) waitForFailure() error {
	n.t.Helper()
	testutil.Eventually(n.t, timeout, func() error {
		if n.failure() == nil {
			return errors.New("no failure was reported")
		}
		return nil
	})
	return n.failure()
}

func (n *testNode) requireRefusal(want error, texts ...string) {
	n.t.Helper()
	s, err := n.tryOpen()
	if err == nil {
		n.close(s)
		n.t.Fatal("the store was opened")
	}
	requireError(n.t, err, want, texts...)
}

// requireError checks that an error is one line with the given texts.
func requireError(t testing.TB, err, want error, texts ...string) {
	t.Helper()
	if !errors.Is(err, want) || strings.Contains(err.Error(), "\n") {
		t.Fatalf("got error %q, want one line with %q", err, want)
	}
	for _, text := range texts {
		if !strings.Contains(err.Error(), text) {
			t.Errorf("%q lacks %q", err, text)
		}
	}
}

const joinAgain = "remove it from the cluster, empty its data directory and let it join again"

// commands returns log entries. The data of entry 5 in term 2 is "2/5".
func commands(term, first, last uint64) []*raft.Log {
	var entries []*raft.Log
	for index := first; index <= last; index++ {
		entries = append(entries, &raft.Log{
			Index: index, Term: term, Type: raft.LogCommand, Data: fmt.Appendf(nil, "%d/%d", term, index),
			AppendedAt: time.Unix(1e9, 7),
		})
	}
	return entries
}

func (n *testNode) createSnapshot(s *Store, index, term uint64) (id string) {
	n.t.Helper()
	sink, err := s.Snapshots().Create(1, index, term, servers(n.raftID), 1, transport(n.t))
	n.must(err)
	_, err = fmt.Fprint(sink, index)
	n.must(errors.Join(err, sink.Close()))
	return sink.ID()
}

func servers(ids ...string) (c raft.Configuration) {
	for _, id := range ids {
		c.Servers = append(c.Servers, raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(id)})
	}
	return c
}

func transport(t testing.TB) *raft.InmemTransport {
	_, transport := raft.NewInmemTransport("")
	t.Cleanup(func() { _ = transport.Close() })
	return transport
}

func editFile(t testing.TB, path string, edit func(content []byte) []byte) {
	t.Helper()
	content, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, edit(content), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// corruptEntries flips a bit in log entries while the store is closed.
func (n *testNode) corruptEntries(indexes ...uint64) {
	n.t.Helper()
	n.editLog(func(logs *bbolt.Bucket) error {
		for _, index := range indexes {
			key := binary.BigEndian.AppendUint64(nil, index)
			entry := bytes.Clone(logs.Get(key))
			entry[len(entry)-1] ^= 1
			if err := logs.Put(key, entry); err != nil {
				return err
			}
		}
		return nil
	})
}

func (n *testNode) editLog(edit func(logs *bbolt.Bucket) error) {
	n.t.Helper()
	db, err := bbolt.Open(n.path("raft.db"), 0o600, nil)
	n.must(err)
	n.must(errors.Join(db.Update(func(tx *bbolt.Tx) error { return edit(tx.Bucket([]byte("logs"))) }), db.Close()))
}

// testFSM records what Raft applies and restores.
type testFSM struct {
	mu         sync.Mutex
	applied    []string
	restored   []string
	restoreErr error
}

func (f *testFSM) Apply(entry *raft.Log) any { return f.ApplyBatch([]*raft.Log{entry})[0] }

func (f *testFSM) ApplyBatch(entries []*raft.Log) []any {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, entry := range entries {
		if entry.Type == raft.LogCommand {
			f.applied = append(f.applied, string(entry.Data))
		}
	}
	return make([]any, len(entries))
}

func (f *testFSM) Snapshot() (raft.FSMSnapshot, error) { return nil, errors.New("not supported") }

func (f *testFSM) Restore(content io.ReadCloser) error {
	b, err := io.ReadAll(content)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.restored = append(f.restored, string(b))
	return errors.Join(err, f.restoreErr)
}

func (f *testFSM) requireRestored(t testing.TB, want ...string) {
	t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Equal(f.restored, want) {
		t.Errorf("restored %q, want %q", f.restored, want)
	}
}

func (f *testFSM) waitForApplied(t testing.TB, want ...string) {
	t.Helper()
	testutil.Eventually(t, timeout, func() error {
		f.mu.Lock()
		defer f.mu.Unlock()
		if !slices.Equal(f.applied, want) {
			return fmt.Errorf("applied %q, want %q", f.applied, want)
		}
		return nil
	})
}

// follower is a running Raft node in a cluster with node-2 and node-3. The test sends their messages.
type follower struct {
	t         testing.TB
	raft      *raft.Raft
	address   raft.ServerAddress
	transport *raft.InmemTransport // of the test
}

// raftConfig returns a configuration without elections.
func raftConfig(id string) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(id)
	c.HeartbeatTimeout, c.ElectionTimeout = time.Hour, time.Hour
	c.NoLegacyTelemetry = true
	c.Logger = hclog.NewNullLogger()
	return c
}

func (n *testNode) tryStartRaft(s *Store, fsm raft.BatchingFSM, options ...func(*raft.Config)) (*follower, error) {
	address, own := raft.NewInmemTransportWithTimeout(raft.ServerAddress(n.raftID), timeout)
	_, peer := raft.NewInmemTransportWithTimeout("node-2", timeout)
	peer.Connect(address, own)
	c := raftConfig(n.raftID)
	for _, option := range options {
		option(c)
	}
	r, err := s.StartRaft(c, fsm, own)
	return &follower{t: n.t, raft: r, address: address, transport: peer}, err
}

func (n *testNode) startRaft(s *Store, fsm raft.BatchingFSM, options ...func(*raft.Config)) *follower {
	n.t.Helper()
	f, err := n.tryStartRaft(s, fsm, options...)
	n.must(err)
	return f
}

func fromCheckpoint(c *raft.Config) { c.NoSnapshotRestoreOnStart = true }

func (f *follower) stop() {
	f.t.Helper()
	if err := f.raft.Shutdown().Error(); err != nil {
		f.t.Error(err)
	}
}

func rpcHeader(id string) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: []byte(id)}
}

// append sends entries from the leader of a term, and reports whether the follower has accepted them.
func (f *follower) append(term, previous, previousTerm, committed uint64, entries ...*raft.Log) bool {
	var response raft.AppendEntriesResponse
	err := f.transport.AppendEntries("node-1", f.address, &raft.AppendEntriesRequest{
		RPCHeader: rpcHeader("node-2"), Term: term, PrevLogEntry: previous, PrevLogTerm: previousTerm,
		Entries: entries, LeaderCommitIndex: committed,
	}, &response)
	return err == nil && response.Success
}

// appendFirst sends the entries 1 to last in term 1, beginning with the configuration of the cluster.
func (f *follower) appendFirst(last uint64) {
	f.t.Helper()
	configuration := &raft.Log{
		Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(servers("node-1", "node-2", "node-3")),
	}
	if !f.append(1, 0, 0, 0, configuration) || !f.append(1, 1, 1, 1, commands(1, 2, last)...) {
		f.t.Fatal("the first entries were rejected")
	}
}

func (f *follower) installSnapshot(term, index, indexTerm uint64) error {
	content := fmt.Sprintf("snapshot %d", index)
	configuration := raft.EncodeConfiguration(servers("node-1", "node-2", "node-3"))
	var response raft.InstallSnapshotResponse
	return f.transport.InstallSnapshot("node-1", f.address, &raft.InstallSnapshotRequest{
		RPCHeader: rpcHeader("node-2"), SnapshotVersion: 1, Term: term, LastLogIndex: index, LastLogTerm: indexTerm,
		Configuration: configuration, ConfigurationIndex: 1, Size: int64(len(content)),
	}, &response, strings.NewReader(content))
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
			applied: 5, log: commands(1, 1, 5), snapshots: []snapshot{{20, 2}}, wantSnapshot: true,
		},
		"log with a gap before the snapshot's end": {
			applied: 22, log: append(commands(1, 1, 5), commands(2, 21, 23)...), snapshots: []snapshot{{20, 2}},
		},
		"two snapshots": {applied: 7, log: commands(1, 1, 9), snapshots: []snapshot{{4, 1}, {8, 1}}, wantSnapshot: true},
		"divergent log": {applied: 8, log: commands(1, 2, 10), snapshots: []snapshot{{8, 2}}, wantLogGone: true},
		"divergent log and old checkpoint": {
			applied: 3, log: commands(1, 2, 10), snapshots: []snapshot{{8, 2}}, wantLogGone: true, wantSnapshot: true,
		},
		"log ends before the snapshot": {applied: 8, log: commands(1, 2, 7), snapshots: []snapshot{{8, 2}}},

		"checkpoint after the log": {
			applied: 10, log: commands(1, 1, 9), wantErr: ErrLogLost, wantText: "includes entry 10",
		},
		"checkpoint after log and snapshot": {
			applied: 10, log: commands(1, 5, 9), snapshots: []snapshot{{8, 1}}, wantErr: ErrLogLost, wantText: "entries 5 to 9",
		},
		"checkpoint only": {applied: 1, wantErr: ErrLogLost, wantText: "no entries"},
		"checkpoint after a divergent log": {
			applied: 9, log: commands(1, 1, 9), snapshots: []snapshot{{8, 2}}, wantErr: ErrLogLost, wantText: "no entries",
		},
		"gap between snapshot and log": {
			applied: 9, log: commands(1, 8, 9), snapshots: []snapshot{{6, 1}}, wantErr: ErrSnapshotMissing, wantText: "ends at 6",
		},
		"log without its first entry": {
			applied: 9, log: commands(1, 2, 9), wantErr: ErrSnapshotMissing, wantText: "entries 2 to 9",
		},
		"log without its first entry, no checkpoint": {log: commands(1, 2, 9), wantErr: ErrSnapshotMissing},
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
			fromCheckpoint, err := s.Recover(test.applied)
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
				_, err = s.Recover(6)
			}
			if test.refused != "" {
				requireError(t, err, ErrCorrupt, test.refused, "checksum", joinAgain)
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
	requireError(t, err, ErrCorrupt, "entry 4", joinAgain)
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
	n.requireRefusal(ErrCorrupt, "had entries 1 to 9 (term 1) when it was closed, and now has entries 1 to 8", joinAgain)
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
			n.requireRefusal(ErrLogLost, n.path("raft.db"), "missing or empty", joinAgain)
			n.requireRefusal(ErrLogLost) // The first attempt must not have created it.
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
		n.requireRefusal(ErrCorrupt, n.path("raft.db"), joinAgain)
	}
}

func TestOpenRefusesFilesOfAnotherNode(t *testing.T) {
	n := newTestNode(t)
	n.use(func(s *Store) { n.must(s.Stable().SetUint64([]byte("CurrentTerm"), 7)) })
	n.raftID = "node-9"
	n.requireRefusal(ErrWrongNode, "node-1", "node-9", joinAgain)
	n.isNew = true // as if node.json were lost
	n.requireRefusal(ErrWrongNode, "no node.json")

	n = newTestNode(t)
	n.use(func(s *Store) { n.createSnapshot(s, 8, 1) })
	n.must(os.Remove(n.path("raft.db")))
	n.isNew = true
	n.requireRefusal(ErrWrongNode, "no node.json")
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
	n.requireRefusal(ErrNewerFormat, n.path("raft.db"), "format 2", "start a newer muster")
}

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
