// Package checkpoint persists a recent copy of a node's state in a bbolt file, with one bucket per
// table.
//
// A checkpoint lets the node start without replaying the entire Raft log. It is written in the
// background and may lag behind the log, which remains the source of truth. Saves are atomic: an
// interrupted save leaves the previous checkpoint intact. Corruption is detected using checksums, a
// record count and a hash.
//
// This package is part of the Muster server. It is not a stable API.
package checkpoint

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"go.etcd.io/bbolt"

	"github.com/musterhq/muster/internal/durable"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/boltfile"
	"github.com/musterhq/muster/store/diskstall"
)

// The reasons why a checkpoint can't be used. They are wrapped with details.
var (
	// ErrCorrupt means that the file differs from what was saved.
	// The state can be rebuilt from the Raft snapshot and log.
	ErrCorrupt = errors.New("corrupted")

	// ErrNewerFormat means that a newer version of muster wrote the file.
	ErrNewerFormat = errors.New("newer file format")
)

const (
	// A file is compacted when it is larger than minCompactSize, and compactRatio times larger than
	// its content. bbolt never shrinks a file, not even after a restore or a large registry.
	minCompactSize = 64 << 20
	compactRatio   = 4

	// mappedSize is the address space that is reserved for a file. It is large, because bbolt
	// copies all changes of the transaction each time that it maps more.
	mappedSize = 1 << 30

	// growthStep is by how much the file grows ahead of its content.
	growthStep = 32 << 10

	compactSuffix = ".new" // of the compacted file, until it replaces the old one

	// firstWrite is the ID of the first transaction in a bbolt file that can write something.
	firstWrite = 2
)

// File is a checkpoint. It holds one [store.State]. It must not be used concurrently.
type File struct {
	// Stalls watches the writes of Save. It may be nil.
	Stalls *diskstall.Monitor

	path         string
	file         boltfile.File
	db           *bbolt.DB
	compactSize  int64
	changedBytes int64 // of the records that the current save has written

	// What the file contains.
	saved  map[string]*savedTable // by name; nil until Load was called
	header []byte
	failed error // set after a panic of bbolt in a write; see [boltfile.WithRecover]
}

// Open opens or creates a checkpoint. Call [File.Load] before [File.Save]. It returns
// [boltfile.ErrInUse], [ErrCorrupt], or an error of the file system.
func Open(path string) (*File, error) {
	c := &File{path: path, compactSize: minCompactSize}
	err := c.open(path)
	if err == nil && c.Created() {
		err = durable.Sync(filepath.Dir(path))
	}
	if err == nil {
		if err = os.Remove(path + compactSuffix); errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
	}
	if err != nil {
		c.file.RemoveIfCreated()
		return nil, fmt.Errorf("open checkpoint %s: %w", path, errors.Join(err, c.release()))
	}
	return c, nil
}

func (c *File) open(path string) error {
	return withRecover(func() (err error) {
		options := &bbolt.Options{
			OpenFile:        c.file.Open,
			FreelistType:    bbolt.FreelistMapType,
			InitialMmapSize: mappedSize,
		}
		if c.db, err = bbolt.Open(path, 0o600, options); err == nil {
			c.db.AllocSize = growthStep
		}
		return err
	})
}

// withRecover is like [boltfile.WithRecover], but returns [ErrCorrupt].
func withRecover(f func() error) error {
	err := boltfile.WithRecover(f)
	if _, ok := errors.AsType[*boltfile.CorruptError](err); ok {
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return err
}

// Created reports whether the file was missing or empty when it was opened.
func (c *File) Created() bool { return c.file.Created() }

// Close closes the file.
func (c *File) Close() error {
	if err := c.release(); err != nil {
		return fmt.Errorf("close checkpoint %s: %w", c.path, err)
	}
	return nil
}

func (c *File) release() error {
	if c.db != nil && c.failed == nil {
		return c.db.Close()
	}
	c.file.Release()
	return nil
}

// Load returns exactly the state that was saved last, or an empty state if there is none. It
// returns [ErrCorrupt] or [ErrNewerFormat] if the content can't be used. The tables are passed to
// [store.NewState].
func (c *File) Load(more ...store.Table) (store.State, error) {
	empty := store.NewState(more...)
	s, header, err := c.read(empty, empty.Loader())
	if err != nil {
		return store.State{}, err
	}
	c.saved = describe(s)
	c.header = header
	c.unmapPages()
	return s, nil
}

// Read returns the state that a loader builds from the file. Unlike [File.Load], it does not
// prepare for [File.Save], because the loader may convert the records.
func (c *File) Read(loader store.RecordLoader) (store.State, error) {
	s, _, err := c.read(store.NewState(), loader)
	return s, err
}

func (c *File) read(empty store.State, loader store.RecordLoader) (s store.State, header []byte, err error) {
	s = empty
	if err = c.failed; err == nil {
		err = withRecover(func() error {
			return c.db.View(func(tx *bbolt.Tx) (err error) {
				// The ID tells whether the file was ever written.
				// Missing buckets don't, because corruption can remove them.
				if tx.ID() >= firstWrite {
					s, header, err = load(tx, empty, loader)
				}
				return err
			})
		})
	}
	if err != nil {
		return store.State{}, nil, fmt.Errorf("load checkpoint %s: %w", c.path, err)
	}
	return s, header, nil
}

// Save replaces the content of the file. When it returns, the state is on disk. If it fails or is
// interrupted, the file has the old or the new state, and Save can be called again.
//
// Save writes only what has changed. To find the changes quickly, the state should share memory
// with the previous one. Sometimes Save also compacts the file, which takes longer.
func (c *File) Save(s store.State) error {
	if err := c.save(s); err != nil {
		return fmt.Errorf("save checkpoint %s: %w", c.path, err)
	}
	return nil
}

func (c *File) save(s store.State) error {
	switch {
	case c.failed != nil:
		return c.failed
	case c.saved == nil:
		return errors.New("checkpoint has not been loaded")
	case s.Registry.Index() != s.Index:
		return fmt.Errorf("state index %d does not match registry index %d", s.Index, s.Registry.Index())
	}
	header, err := encodeHeader(s)
	if err != nil {
		return err
	}

	var saved map[string]*savedTable
	endWatch := func() {}
	write := func(tx *bbolt.Tx) (err error) {
		c.changedBytes = 0
		saved, err = c.write(tx, s, header)
		// bbolt now writes the changed pages. It syncs them all together, so the time for that
		// depends on their size.
		stats := tx.Stats()
		changedPageBytes := stats.GetNodeCount() * int64(c.db.Info().PageSize)
		endWatch = c.Stalls.Begin(c.path, c.changedBytes+changedPageBytes)
		return err
	}
	err = withRecover(func() error { return c.db.Update(write) })
	endWatch()
	if errors.Is(err, ErrCorrupt) {
		c.failed = err
	}
	if err != nil {
		return err
	}

	c.saved = saved
	c.header = header
	c.unmapPages()
	if used, needed := c.needsCompaction(); needed {
		defer c.Stalls.Begin(c.path, used)()
		return c.compact()
	}
	return nil
}

// unmapPages takes the pages of the file out of the memory of the process. They stay in the cache
// of the kernel as long as it has room. The mapping is shared and read-only, so no data is lost.
// Errors are ignored, because they only leave the pages where they are.
func (c *File) unmapPages() {
	_ = c.db.View(func(tx *bbolt.Tx) error {
		_, _, _ = syscall.Syscall(syscall.SYS_MADVISE, c.db.Info().Data, uintptr(tx.Size()), syscall.MADV_DONTNEED)
		return nil
	})
}
