package raftlog

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"github.com/musterhq/muster/store/boltfile"
	"github.com/musterhq/muster/store/datadir"
)

const (
	// fileFormat is the version of raft.db and of the checksum files of snapshots.
	fileFormat = 1

	// cachedEntries is how many log entries stay in memory for followers that are slightly behind. An entry can have 512 KiB.
	cachedEntries = 64
)

// Config configures a [Store].
type Config struct {
	DataDir string
	RaftID  string

	// New means that this node has just received its Raft ID. Only then may the log be missing.
	New bool

	// OnFailure is called once, with the first error after which the process must end. It must not block.
	OnFailure func(error)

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
	stable    *stableStore
	snapshots *snapshotStore

	// The last snapshot from a leader, and how often it came in a row. Only the goroutine of the state machine uses them.
	lastInstall  install
	installCount int
}

// Open opens the storage, or creates it for a new node. Corrupted snapshots are moved to the quarantine. If the files can't
// be used, the error wraps one of this package or of the file system. The caller must hold the lock on the data directory.
func Open(c Config) (_ *Store, err error) {
	dir := filepath.Join(c.DataDir, "raft")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create the folder for Raft: %w", err)
	}
	s := &Store{config: c, fatal: &fatalError{report: c.OnFailure}}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.release())
		}
	}()
	path := filepath.Join(dir, "raft.db")
	if err := s.openBolt(path); err != nil {
		return nil, err
	}
	s.log = &logStore{path: path, bolt: s.bolt, fatal: s.fatal}
	s.stable = &stableStore{path: path, bolt: s.bolt, fatal: s.fatal}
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
	if !s.config.New && (errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() == 0) {
		return refuse(ErrLogLost, "%s is missing or empty", path)
	}
	err = boltfile.WithRecover(func() (err error) {
		s.bolt, err = raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: &bbolt.Options{
			OpenFile: s.file.Open, FreelistType: bbolt.FreelistMapType, NoFreelistSync: true,
		}})
		return err
	})
	if corruption, ok := errors.AsType[*boltfile.CorruptError](err); ok {
		return refuse(ErrCorrupt, "the Raft log %s: %s", path, corruption)
	}
	if err != nil {
		return fmt.Errorf("open the Raft log %s: %w", path, err)
	}
	if s.file.Created() {
		return datadir.Sync(filepath.Dir(path))
	}
	return nil
}

// Log returns the log. It verifies every entry that it reads.
func (s *Store) Log() raft.LogStore { return s.log }

// Stable returns the store of the current term and vote.
func (s *Store) Stable() raft.StableStore { return s.stable }

// Snapshots returns the store of the snapshots.
func (s *Store) Snapshots() raft.SnapshotStore { return s.snapshots }

// StartRaft starts Raft on this storage. Call [Store.Recover] first.
func (s *Store) StartRaft(config *raft.Config, fsm raft.BatchingFSM, transport raft.Transport) (r *raft.Raft, err error) {
	failStop := failStopStore{s.log, s.stable}
	cached, err := raft.NewLogCache(cachedEntries, failStop)
	if err != nil {
		return nil, err
	}
	done := make(chan struct{})
	go func() { // failStopStore ends this goroutine if the storage fails.
		defer close(done)
		err = boltfile.WithRecover(func() error {
			r, err = raft.NewRaft(config, restoreChecker{fsm, s}, cached, failStop, s.snapshots, transport)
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

// Close records the extent of the log, so that the next start notices if entries were lost, and closes the files. Raft must
// have stopped.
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

// release closes the files. It does not close bbolt after a failure, because bbolt may then wait for its own locks forever.
func (s *Store) release() error {
	if s.bolt == nil || s.fatal.get() != nil {
		s.file.Release()
		return nil //nolint:nilerr // the error was reported when it happened
	}
	if err := s.bolt.Close(); err != nil {
		return fmt.Errorf("close the Raft log: %w", err)
	}
	return nil
}
