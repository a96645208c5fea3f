package checkpoint

import (
	"errors"
	"math"
	"os"
	"path/filepath"
	"syscall"

	"go.etcd.io/bbolt"

	"github.com/musterhq/muster/internal/durable"
	"github.com/musterhq/muster/store/diskspace"
	"github.com/musterhq/muster/store/diskstall"
)

// needsCompaction reports whether the file is large and mostly empty, and can be compacted now.
// It also returns the bytes of the content.
func (c *File) needsCompaction() (used int64, needed bool) {
	var size int64
	err := c.db.View(func(tx *bbolt.Tx) error {
		size = tx.Size()
		return nil
	})
	stats := c.db.Stats()
	used = size - int64(stats.FreePageN+stats.PendingPageN)*int64(c.db.Info().PageSize)
	wastesSpace := size > c.compactSize && size > compactRatio*used
	return used, err == nil && wastesSpace && c.hasRoomForCopy(used)
}

// hasRoomForCopy reports whether the disk can hold a second copy of the content with room to spare.
// A copy that fills the disk even for a moment can make a write to the Raft log fail.
func (c *File) hasRoomForCopy(used int64) bool {
	free, _, err := diskspace.Measure(filepath.Dir(c.path))
	return err == nil && free >= 2*uint64(used)
}

// compact copies the content to a new file, which then replaces the old one.
func (c *File) compact() error {
	path := c.path + compactSuffix
	next := &File{}
	err := next.open(path)
	if err == nil {
		err = withRecover(func() error { return bbolt.Compact(next.db, c.db, diskstall.PieceBytes) })
		if errors.Is(err, ErrCorrupt) {
			c.failed = err
			next.failed = err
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
	c.file = next.file
	c.db = next.db
	return errors.Join(durable.Sync(filepath.Dir(c.path)), old.release())
}
