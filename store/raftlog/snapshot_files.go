package raftlog

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/durable"
	"github.com/musterhq/muster/store/diskspace"
	"github.com/musterhq/muster/store/diskstall"
)

const (
	// retainedSnapshots is how many snapshots are kept.
	// If the newest one is corrupted, the one before is used.
	retainedSnapshots = 2

	checksumName = "checksum"
	metaName     = "meta.json" // written by hashicorp/raft
	contentName  = "state.bin" // written by hashicorp/raft
	tmpSuffix    = ".tmp"      // hashicorp/raft adds it to the directory of an unfinished snapshot
)

// snapshotStore stores snapshots in a [raft.FileSnapshotStore], and adds a file with a checksum to
// each.
//
// hashicorp/raft has a checksum for the content of a snapshot, but none for meta.json. meta.json
// has the index of the last entry and the servers of the cluster, so a flipped bit could make a
// node skip entries. The checksum file is written last. A snapshot without it was not finished and
// is ignored.
type snapshotStore struct {
	files  *raft.FileSnapshotStore
	path   string
	config Config
	fatal  *fatalError
	latest atomic.Pointer[raft.SnapshotMeta] // the result of newest, from the last start or the last finished snapshot

	corrupted atomic.Bool // see [Store.NeedsSnapshot]
}

// openSnapshots opens the store, moves corrupted snapshots to the quarantine, and removes
// unfinished ones.
func openSnapshots(dir string, c Config, fatal *fatalError) (*snapshotStore, error) {
	// The library is told to retain all snapshots, because [snapshotStore.reap] removes the old
	// ones.
	files, err := raft.NewFileSnapshotStoreWithLogger(dir, math.MaxInt, c.RaftLogger)
	if err != nil {
		return nil, fmt.Errorf("open Raft snapshots in %s: %w", dir, err)
	}
	s := &snapshotStore{files: files, path: filepath.Join(dir, "snapshots"), config: c, fatal: fatal}
	entries, err := os.ReadDir(s.path)
	if err != nil {
		return nil, fmt.Errorf("read Raft snapshots: %w", err)
	}
	for _, entry := range entries {
		if !entry.IsDir() {
			continue
		}
		if c.New {
			return nil, refuseWithoutIdentity(c.DataDir)
		}
		if err := s.check(entry.Name()); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// watch calls f, which writes at most [diskstall.PieceBytes].
func (s *snapshotStore) watch(f func() error) error { return s.config.Stalls.Watch(s.path, f) }

// newest returns the newest snapshot, or a zero value if there is none.
func (s *snapshotStore) newest() (*raft.SnapshotMeta, error) {
	snapshots, err := s.List()
	if err != nil || len(snapshots) == 0 {
		return new(raft.SnapshotMeta), err
	}
	return snapshots[0], nil
}

// List implements [raft.SnapshotStore]. The newest snapshot comes first.
func (s *snapshotStore) List() ([]*raft.SnapshotMeta, error) {
	snapshots, err := s.files.List()
	if err != nil {
		return nil, fmt.Errorf("read Raft snapshots: %w", err)
	}
	return slices.DeleteFunc(snapshots, func(m *raft.SnapshotMeta) bool { return s.verifyMeta(m.ID) != nil }), nil
}

// Open implements [raft.SnapshotStore].
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	if err := s.verifyMeta(id); err != nil {
		return nil, nil, fmt.Errorf("snapshot %s: %w", id, err)
	}
	meta, content, err := s.files.Open(id)
	if _, ofFileSystem := errors.AsType[*fs.PathError](err); err != nil && !ofFileSystem {
		s.corrupted.Store(true)
		return nil, nil, fmt.Errorf("snapshot is corrupted and will be replaced "+
			"(check the disk containing %s): %w", s.path, err)
	}
	return meta, content, err
}

// Create implements [raft.SnapshotStore].
func (s *snapshotStore) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, transport raft.Transport) (raft.SnapshotSink, error) {
	if err := s.fatal.get(); err != nil {
		return nil, err
	}
	newest, err := s.newest()
	if err != nil {
		return nil, err
	}
	if err := s.checkFreeSpace(diskspace.ForNextSnapshot(newest.Size)); err != nil {
		return nil, err
	}
	defer s.config.Stalls.Begin(s.path, 0)()
	files, err := s.files.Create(version, index, term, configuration, configurationIndex, transport)
	if err != nil {
		return nil, s.writeError(err)
	}
	return &snapshotSink{SnapshotSink: files, store: s}, nil
}

// checkFreeSpace fails if the disk has fewer free bytes than a snapshot needs. An unfinished
// snapshot would use up the space that the log needs, and a node that can't write its log must end.
func (s *snapshotStore) checkFreeSpace(needed int64) error {
	free, _, err := diskspace.Measure(s.path)
	if err != nil {
		return err
	}
	if s.config.Disk != nil {
		needed += int64(s.config.Disk().Floor())
	}
	if free < uint64(needed) {
		return fmt.Errorf("%w: snapshot requires about %d bytes, but only %d bytes are free at %s",
			fault.ErrDiskFull, needed, free, s.path)
	}
	return nil
}

// reap removes all but the newest intact snapshots.
func (s *snapshotStore) reap() error {
	snapshots, err := s.List()
	if err != nil {
		return err
	}
	if len(snapshots) > 0 {
		s.latest.Store(snapshots[0])
	}
	for _, old := range snapshots[min(retainedSnapshots, len(snapshots)):] {
		if err := os.RemoveAll(filepath.Join(s.path, old.ID)); err != nil {
			return err
		}
	}
	return nil
}

// writeError makes an error fatal, unless the disk is only full. In that case the unfinished
// snapshot is removed, and nothing depends on it.
func (s *snapshotStore) writeError(err error) error {
	diskFull := errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
	if err == nil || diskFull {
		return err
	}
	return s.fatal.set(fmt.Errorf("write Raft snapshot to %s: %w", s.path, err))
}

// snapshotSink receives the content of a new snapshot. Only the first call of Close or Cancel has
// an effect, because both Raft and the state machine call them.
type snapshotSink struct {
	raft.SnapshotSink
	store    *snapshotStore
	unsynced int   // bytes
	refused  error // of a write for which there was no room
	ended    bool
	err      error
}

// Write syncs after each piece. With one sync at the end, a large snapshot would look like a disk
// that hangs, and would delay the writes of the log.
//
// A snapshot can be much larger than the previous one, and the log goes on while it is written. So
// Write also checks the free space each time.
func (s *snapshotSink) Write(b []byte) (n int, err error) {
	if s.store.config.Disk != nil && s.refused == nil {
		s.refused = s.store.watch(func() error { return s.store.checkFreeSpace(int64(len(b))) })
	}
	if s.refused != nil {
		return 0, s.refused
	}
	err = s.store.watch(func() error {
		n, err = s.SnapshotSink.Write(b)
		s.unsynced += n
		if err != nil || s.unsynced < diskstall.PieceBytes {
			return err
		}
		s.unsynced = 0
		return durable.Sync(filepath.Join(s.store.path, s.ID()+tmpSuffix, contentName))
	})
	return n, s.store.writeError(err)
}

// Close finishes the snapshot and removes the oldest one.
// After an error, the older snapshots are unchanged.
func (s *snapshotSink) Close() error {
	if s.refused != nil {
		return errors.Join(s.refused, s.Cancel())
	}
	if s.ended {
		return s.err
	}
	s.ended = true
	err := s.store.watch(s.SnapshotSink.Close)
	if err == nil {
		err = s.store.writeChecksum(s.ID())
	}
	if err != nil {
		s.err = s.remove(err)
	} else {
		s.store.corrupted.Store(false)
		s.err = s.store.writeError(s.store.watch(s.store.reap))
	}
	return s.err
}

// Cancel removes the unfinished snapshot.
func (s *snapshotSink) Cancel() error {
	if s.ended {
		return s.err
	}
	s.ended = true
	s.err = s.remove(s.store.watch(s.SnapshotSink.Cancel))
	return s.err
}

// remove deletes what was written of the snapshot, because hashicorp/raft does not do so after
// every error. It returns cause and its own error.
func (s *snapshotSink) remove(cause error) error {
	defer s.store.config.Stalls.Begin(s.store.path, 0)()
	dir := filepath.Join(s.store.path, s.ID())
	err := errors.Join(os.RemoveAll(dir+tmpSuffix), os.RemoveAll(dir))
	return errors.Join(s.store.writeError(cause), s.store.writeError(err))
}

// Spool copies a snapshot of size bytes to a file, and returns that file for reading. The file has
// no name, so that it disappears when it is closed or the process exits. Spool returns a
// [fault.ErrDiskFull] unless the disk has room for the file, and for the snapshot that Raft makes
// of it. It can be called concurrently.
func (s *Store) Spool(snapshot io.Reader, size int64) (io.ReadCloser, error) {
	file, err := s.spool(snapshot, size)
	if err != nil {
		return nil, err
	}
	return file, nil
}

// TestWrite writes size bytes to a file without a name, and syncs it. The caller can time that to
// learn the throughput of the disk. It can be called concurrently, also with [Store.Close].
func (s *Store) TestWrite(size int) error {
	file, err := s.spool(rand.Reader, int64(size)) // A file system might compress zeros.
	if err != nil {
		return err
	}
	return errors.Join(file.Sync(), file.Close())
}

func (s *Store) spool(snapshot io.Reader, size int64) (*os.File, error) {
	if err := s.snapshots.checkFreeSpace(2 * size); err != nil {
		return nil, err
	}
	var file *os.File
	err := s.snapshots.watch(func() (err error) {
		if file, err = os.CreateTemp(s.snapshots.path, "incoming-*"+tmpSuffix); err != nil {
			return err
		}
		return os.Remove(file.Name())
	})
	if file == nil {
		return nil, err
	}
	if err == nil {
		_, err = io.CopyN(spoolWriter{file: file, store: s.snapshots}, snapshot, size)
	}
	if err == nil {
		_, err = file.Seek(0, io.SeekStart)
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// spoolWriter watches the writes to a file. They are not synced, but a disk that hangs blocks them
// too, once the kernel's cache is full.
type spoolWriter struct {
	file  *os.File
	store *snapshotStore
}

func (w spoolWriter) Write(b []byte) (int, error) {
	defer w.store.config.Stalls.Begin(w.store.path, 0)()
	return w.file.Write(b)
}
