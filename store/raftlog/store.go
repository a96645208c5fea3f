package raftlog

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"github.com/musterhq/muster/internal/durable"
	"github.com/musterhq/muster/store/boltfile"
	"github.com/musterhq/muster/store/diskspace"
	"github.com/musterhq/muster/store/diskstall"
)

const (
	// fileFormat is the version of raft.db and of the checksum files of snapshots.
	fileFormat = 1
)

// Config configures a [Store].
type Config struct {
	DataDir string
	RaftID  string

	// New means that this node has just received its Raft ID. Only then may the log be missing.
	New bool

	// OnFailure is called once, with the first error after which the process must exit.
	// It must not block.
	OnFailure func(error)

	Stalls *diskstall.Monitor // watches all writes; may be nil

	// Disk returns the last measurement of the disk. Snapshots leave its [diskspace.Usage.Floor] to
	// the log. If the function is nil, they may use all free space.
	Disk func() diskspace.Usage

	Logger     *slog.Logger
	RaftLogger hclog.Logger // for messages of hashicorp/raft
}

// Store is the open Raft storage of one node.
type Store struct {
	config    Config
	fatal     *fatalError
	file      boltfile.File
	bolt      *raftboltdb.BoltStore
	log       *logStore
	cached    logCache // in front of log
	stable    *stableStore
	snapshots *snapshotStore
}

// Open opens the storage, or creates it for a new node. Corrupted snapshots are moved to the
// quarantine. If the files can't be used, the error wraps one of the reasons in startup_checks.go,
// or an error of the file system. The caller must hold the lock on the data directory.
func Open(c Config) (_ *Store, err error) {
	dir := filepath.Join(c.DataDir, "raft")
	if err := durable.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create Raft directory: %w", err)
	}
	s := &Store{config: c, fatal: &fatalError{report: c.OnFailure}}
	defer func() {
		if err != nil {
			s.file.RemoveIfCreated()
			err = errors.Join(err, s.release())
		}
	}()

	path := filepath.Join(dir, "raft.db")
	if err := c.Stalls.Watch(path, func() error { return s.openBolt(path) }); err != nil {
		return nil, err
	}
	writer := &fileWriter{path: path, stalls: c.Stalls}
	s.log = &logStore{path: path, bolt: s.bolt, fatal: s.fatal, writer: writer}
	s.stable = &stableStore{path: path, bolt: s.bolt, fatal: s.fatal, writer: writer}
	if s.cached, err = newLogCache(s.log); err != nil {
		return nil, err
	}
	if s.snapshots, err = openSnapshots(dir, c, s.fatal); err != nil {
		return nil, err
	}
	if err := s.checkLog(); err != nil {
		return nil, err
	}
	return s, nil
}

func (s *Store) openBolt(path string) error {
	info, err := os.Stat(path)
	isEmpty := err == nil && info.Size() == 0
	missingOrEmpty := errors.Is(err, fs.ErrNotExist) || isEmpty
	if missingOrEmpty && !s.config.New {
		return refuse(errLogLost, "%s is missing or empty", path)
	}
	err = boltfile.WithRecover(func() (err error) {
		s.bolt, err = raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: &bbolt.Options{
			OpenFile:       s.file.Open,
			FreelistType:   bbolt.FreelistMapType,
			NoFreelistSync: true,
		}})
		return err
	})
	if corruption, ok := errors.AsType[*boltfile.CorruptError](err); ok {
		return refuse(errCorrupt, "Raft log %s: %s", path, corruption)
	}
	if err != nil {
		return fmt.Errorf("open Raft log %s: %w", path, err)
	}
	if s.file.Created() {
		return durable.Sync(filepath.Dir(path))
	}
	return nil
}

// fileWriter runs the writes to raft.db, and watches each for a stall. bbolt has one writer at a
// time. A small write that waits for a large one has not stalled, so its time begins only when it
// has the lock.
type fileWriter struct {
	path   string
	stalls *diskstall.Monitor
	mu     sync.Mutex
}

func (w *fileWriter) write(bytes int64, f func() error) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	defer w.stalls.Begin(w.path, bytes)()
	return boltfile.WithRecover(f)
}

// Log returns the log. It verifies every entry that it reads from the disk.
func (s *Store) Log() raft.LogStore { return s.cached }

// Stable returns the store of the current term and vote.
func (s *Store) Stable() raft.StableStore { return s.stable }

// Snapshots returns the store of the snapshots.
func (s *Store) Snapshots() raft.SnapshotStore { return s.snapshots }

// StartRaft starts Raft on this storage. Call [Store.Recover] first.
func (s *Store) StartRaft(
	config *raft.Config, fsm raft.BatchingFSM, transport raft.Transport,
) (r *raft.Raft, err error) {
	failStop := failStopStore{LogStore: s.cached, StableStore: s.stable}
	machine := failStopMachine{BatchingFSM: fsm, fatal: s.fatal}
	paced := &pacedLog{LogStore: failStop}
	done := make(chan struct{})
	go func() { // failStopStore ends this goroutine if the storage fails.
		defer close(done)
		err = boltfile.WithRecover(func() error {
			r, err = raft.NewRaft(config, machine, paced, failStop, s.snapshots, transport)
			paced.raft.Store(r)
			return err
		})
	}()
	<-done

	if fatal := s.fatal.get(); fatal != nil {
		err = fatal
	}
	if err != nil {
		if r != nil {
			err = errors.Join(err, r.Shutdown().Error())
		}
		return nil, fmt.Errorf("start Raft: %w", err)
	}
	return r, nil
}

// Sync writes the term and the vote again, to show that the disk works.
// It can be called while Raft runs.
func (s *Store) Sync() error { return s.stable.update(func(*stableRecord) {}) }

// Close records the extent of the log, so that the next start notices if entries were lost, and
// closes the files. Raft must have stopped.
func (s *Store) Close() error {
	if s.fatal.get() != nil {
		return s.release()
	}
	log, err := s.extent()
	if err == nil {
		err = s.stable.update(func(r *stableRecord) { r.Closed = &log })
	}
	return errors.Join(err, s.release())
}

// release closes the files. It does not close bbolt after a failure, because bbolt may then wait
// for its own locks forever.
func (s *Store) release() error {
	if s.bolt == nil || s.fatal.get() != nil {
		s.file.Release()
		return nil //nolint:nilerr // the error was reported when it happened
	}
	if err := s.bolt.Close(); err != nil {
		return fmt.Errorf("close Raft log: %w", err)
	}
	return nil
}
