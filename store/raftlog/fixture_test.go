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

// requireError checks that an error is one line with the given strings.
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

const joinAgain = "remove it from the cluster, wipe its data directory and let it rejoin"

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
		Index: 1, Term: 1, Type: raft.LogConfiguration,
		Data: raft.EncodeConfiguration(servers("node-1", "node-2", "node-3")),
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
