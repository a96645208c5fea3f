// Package checkpoint keeps a recent state of a node in a bbolt file, with a bucket for each table.
//
// The Raft log is the source of truth. A checkpoint is written in the background and may be older, so that a node does
// not have to replay the whole log when it starts. It holds exactly one state: an interrupted save leaves the previous
// one, and checksums, a count and a hash reveal any corruption.
//
// This package is part of the Muster server. It is not a stable API.
package checkpoint

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"math"
	"os"
	"path/filepath"
	"syscall"

	"go.etcd.io/bbolt"

	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/boltfile"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/datadir"
	"github.com/musterhq/muster/store/diskstall"
	"github.com/musterhq/muster/store/table"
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
	// A file is compacted when it is larger than minCompactSize, and compactRatio times larger than its content. bbolt
	// never shrinks a file, not even after a restore or a large registry.
	minCompactSize = 64 << 20
	compactRatio   = 4

	// mappedSize is the address space that is reserved for a file. Each time bbolt maps more, it copies all changes of
	// the transaction. growthStep is by how much the file grows ahead of its content.
	mappedSize = 1 << 30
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

// Open opens or creates a checkpoint. Call [File.Load] before [File.Save]. It returns [boltfile.ErrInUse],
// [ErrCorrupt], or an error of the file system.
func Open(path string) (*File, error) {
	c := &File{path: path, compactSize: minCompactSize}
	err := c.open(path)
	if err == nil && c.Created() {
		err = datadir.Sync(filepath.Dir(path))
	}
	if err == nil {
		if err = os.Remove(path + compactSuffix); errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
	}
	if err != nil {
		c.file.RemoveIfCreated()
		return nil, fmt.Errorf("open the checkpoint %s: %w", path, errors.Join(err, c.release()))
	}
	return c, nil
}

func (c *File) open(path string) error {
	return withRecover(func() (err error) {
		options := &bbolt.Options{OpenFile: c.file.Open, FreelistType: bbolt.FreelistMapType, InitialMmapSize: mappedSize}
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
		return fmt.Errorf("close the checkpoint %s: %w", c.path, err)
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

// Load returns exactly the state that was saved last, or an empty state if there is none. It returns [ErrCorrupt] or
// [ErrNewerFormat] if the content can't be used. The tables are passed to [store.NewState].
func (c *File) Load(more ...store.Table) (store.State, error) {
	s, header := store.NewState(more...), []byte(nil)
	err := c.failed
	if err == nil {
		err = withRecover(func() error {
			return c.db.View(func(tx *bbolt.Tx) (err error) {
				if tx.ID() >= firstWrite { // Missing buckets could also be the result of corruption.
					s, header, err = load(tx, s)
				}
				return err
			})
		})
	}
	if err != nil {
		return store.State{}, fmt.Errorf("load the checkpoint %s: %w", c.path, err)
	}
	c.saved, c.header = describe(s), header
	c.unmapPages()
	return s, nil
}

// Save replaces the content of the file. When it returns, the state is on disk. If it fails or is interrupted, the file
// has the old or the new state, and Save can be called again.
//
// Save writes only what has changed. To find it quickly, the state should share memory with the previous one. Sometimes
// Save also compacts the file, which takes longer.
func (c *File) Save(s store.State) error {
	if err := c.save(s); err != nil {
		return fmt.Errorf("save the checkpoint %s: %w", c.path, err)
	}
	return nil
}

func (c *File) save(s store.State) error {
	switch {
	case c.failed != nil:
		return c.failed
	case c.saved == nil:
		return errors.New("the checkpoint was not loaded")
	case s.Registry.Index() != s.Index:
		return fmt.Errorf("the state has index %d, but its registry has index %d", s.Index, s.Registry.Index())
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
		// bbolt now writes the changed pages. It syncs them all together, so the time for that depends on their size.
		stats := tx.Stats()
		endWatch = c.Stalls.Begin(c.path, c.changedBytes+stats.GetNodeCount()*int64(c.db.Info().PageSize))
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
	c.saved, c.header = saved, header
	c.unmapPages()
	if used, needed := c.needsCompaction(); needed {
		defer c.Stalls.Begin(c.path, used)()
		return c.compact()
	}
	return nil
}

// unmapPages takes the pages of the file out of the memory of the process. They stay in the cache of the kernel as long
// as it has room. The mapping is shared and read-only, so no data is lost. Errors are ignored, because they only leave
// the pages where they are.
func (c *File) unmapPages() {
	_ = c.db.View(func(tx *bbolt.Tx) error {
		_, _, _ = syscall.Syscall(syscall.SYS_MADVISE, c.db.Info().Data, uintptr(tx.Size()), syscall.MADV_DONTNEED)
		return nil
	})
}

// needsCompaction also returns the bytes of the content.
func (c *File) needsCompaction() (used int64, needed bool) {
	var size int64
	err := c.db.View(func(tx *bbolt.Tx) error {
		size = tx.Size()
		return nil
	})
	stats := c.db.Stats()
	used = size - int64(stats.FreePageN+stats.PendingPageN)*int64(c.db.Info().PageSize)
	return used, err == nil && size > c.compactSize && size > compactRatio*used
}

// compact copies the content to a new file, which then replaces the old one.
func (c *File) compact() error {
	path := c.path + compactSuffix
	next := &File{}
	err := next.open(path)
	if err == nil {
		err = withRecover(func() error { return bbolt.Compact(next.db, c.db, diskstall.PieceBytes) })
		if errors.Is(err, ErrCorrupt) {
			c.failed, next.failed = err, err
		}
	}
	if err == nil {
		err = os.Rename(path, c.path)
	}
	if err != nil {
		err = errors.Join(err, next.release(), os.Remove(path))
		if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
			c.compactSize = math.MaxInt64 // Do not try again before the next start.
			return nil
		}
		return err
	}
	old := *c
	c.file, c.db = next.file, next.db
	return errors.Join(datadir.Sync(filepath.Dir(c.path)), old.release())
}

// A checkpoint has a bucket for each table, and one for the header. Every value starts with its CRC32C.
const (
	headerBucket = "meta"
	headerKey    = "header"
)

// format is the version of the checkpoint's format. It is the same as fsm.CommandVersion, because a new version of the
// commands stores data that older versions of muster would lose. Until the state includes such a command, a node can be
// downgraded.
const format = 1

// header is JSON, so that all later versions can read it.
type header struct {
	Format    int `json:"format"`
	MinReader int `json:"min_reader"` // the lowest format whose readers understand the checkpoint
	store.Header
}

func encodeHeader(s store.State) ([]byte, error) {
	return codec.EncodeJSON(header{Format: format, MinReader: max(s.Commands, 1), Header: s.Header()})
}

func decodeHeader(value []byte) (h header, err error) {
	if err := codec.DecodeJSON(value, &h); err != nil {
		return h, fmt.Errorf("%w: header: %w", ErrCorrupt, err)
	}
	if h.MinReader > format {
		return h, fmt.Errorf("%w: it needs a muster that reads format %d, and this one reads format %d: use a newer muster",
			ErrNewerFormat, h.MinReader, format)
	}
	return h, nil
}

// savedTable identifies the content of a bucket.
type savedTable struct {
	hash     codec.Hash
	segments []savedSegment // sorted
}

// savedSegment identifies the records with keys from start up to, but without, end. An empty end means no limit.
type savedSegment struct {
	start, end string
	version    any
}

// segments yields the segments of a table, extended so that each possible key belongs to one.
func segments(content table.Content) iter.Seq2[savedSegment, table.Records] {
	return func(yield func(savedSegment, table.Records) bool) {
		last := table.Segment{Records: func(func(key, value []byte) bool) {}}
		for next := range content.Segments() {
			if next.Start != "" && !yield(savedSegment{last.Start, next.Start, last.Version}, last.Records) {
				return
			}
			last = next
		}
		yield(savedSegment{last.Start, "", last.Version}, last.Records)
	}
}

// describe identifies the tables of a state, by name.
func describe(s store.State) map[string]*savedTable {
	tables := map[string]*savedTable{}
	for t, content := range s.Tables() {
		saved := &savedTable{hash: content.Hash()}
		for segment := range segments(content) {
			saved.segments = append(saved.segments, segment)
		}
		tables[t.Name] = saved
	}
	return tables
}

// write replaces the saved state with the next one.
// It returns what the buckets contain if the transaction is committed.
func (c *File) write(tx *bbolt.Tx, next store.State, header []byte) (map[string]*savedTable, error) {
	meta, err := tx.CreateBucketIfNotExists([]byte(headerBucket))
	if err != nil {
		return nil, err
	}
	old, saved := c.saved, map[string]*savedTable{}
	if !bytes.Equal(meta.Get([]byte(headerKey)), c.header) {
		old = nil // The last save returned an error, but reached the disk. So all records must be compared.
	}
	for t, content := range next.Tables() {
		bucket, err := tx.CreateBucketIfNotExists([]byte(t.Name))
		if err == nil {
			saved[t.Name], err = c.writeTable(bucket, old[t.Name], content)
		}
		if err != nil {
			return nil, err
		}
	}
	return saved, meta.Put([]byte(headerKey), header)
}

// writeTable writes the segments that have changed. If old is nil, the content of the bucket is unknown.
func (c *File) writeTable(bucket *bbolt.Bucket, old *savedTable, content table.Content) (*savedTable, error) {
	var known []savedSegment
	if old != nil {
		if old.hash == content.Hash() {
			return old, nil
		}
		known = old.segments
	}
	bucket.FillPercent = 0.9 // Most new keys come in order, so bbolt's default would leave half of each page empty.
	saved := &savedTable{content.Hash(), make([]savedSegment, 0, len(known))}
	for segment, records := range segments(content) {
		saved.segments = append(saved.segments, segment)
		for len(known) > 0 && known[0].start < segment.start {
			known = known[1:]
		}
		if segment.version != nil && len(known) > 0 && known[0] == segment {
			continue
		}
		if err := c.writeSegment(bucket, segment, records); err != nil {
			return nil, err
		}
	}
	return saved, nil
}

// writeSegment compares a range of keys in a bucket with records, and writes the differences.
func (c *File) writeSegment(bucket *bbolt.Bucket, segment savedSegment, records table.Records) error {
	type record struct{ key, value []byte }
	var changed []record // A cursor is invalid after a change, so the changes are collected first.
	var removed [][]byte
	cursor := bucket.Cursor()
	oldKey, oldValue := cursor.Seek([]byte(segment.start))
	var stored []byte
	for key, value := range records {
		for ; oldKey != nil && bytes.Compare(oldKey, key) < 0; oldKey, oldValue = cursor.Next() {
			removed = append(removed, oldKey)
		}
		stored = codec.AppendChecksummed(stored[:0], value)
		exists := bytes.Equal(oldKey, key)
		if !exists || !bytes.Equal(oldValue, stored) {
			changed = append(changed, record{bytes.Clone(key), bytes.Clone(stored)})
		}
		if exists {
			oldKey, oldValue = cursor.Next()
		}
	}
	for ; oldKey != nil && (segment.end == "" || string(oldKey) < segment.end); oldKey, _ = cursor.Next() {
		removed = append(removed, oldKey)
	}
	for _, key := range removed {
		if err := bucket.Delete(key); err != nil {
			return err
		}
	}
	for _, r := range changed {
		c.changedBytes += int64(len(r.key) + len(r.value))
		if err := bucket.Put(r.key, r.value); err != nil {
			return err
		}
	}
	return nil
}

// load reads a state with the tables of an empty one.
func load(tx *bbolt.Tx, empty store.State) (s store.State, headerValue []byte, err error) {
	meta := tx.Bucket([]byte(headerBucket))
	if meta == nil {
		return s, nil, fmt.Errorf("%w: the bucket %q is missing", ErrCorrupt, headerBucket)
	}
	headerValue = bytes.Clone(meta.Get([]byte(headerKey)))
	h, err := decodeHeader(headerValue)
	if err != nil {
		return s, nil, err
	}
	loader, corrupt := empty.Loader(), ErrCorrupt
	for t := range empty.Tables() {
		bucket := tx.Bucket([]byte(t.Name))
		if bucket == nil { // The table may be newer than the file. If records are lost, the hash reveals it.
			corrupt = fmt.Errorf("%w: the bucket %q is missing", corrupt, t.Name)
			continue
		}
		err := bucket.ForEach(func(key, stored []byte) error {
			value, err := codec.VerifyChecksum(stored)
			if err != nil {
				return err
			}
			return loader.Add(t.Kind, key, value)
		})
		if err != nil {
			return s, nil, fmt.Errorf("%w: %w", corrupt, err)
		}
	}
	if s, err = loader.Finish(h.Header); err != nil {
		return s, nil, fmt.Errorf("%w: %w", corrupt, err)
	}
	return s, headerValue, nil
}
