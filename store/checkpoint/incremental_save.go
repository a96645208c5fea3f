package checkpoint

import (
	"bytes"
	"iter"

	"go.etcd.io/bbolt"

	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/table"
)

// savedTable identifies the content of a bucket.
type savedTable struct {
	hash     codec.Hash
	segments []savedSegment // sorted
}

// savedSegment identifies the records with keys from start up to, but without, end.
// An empty end means no limit.
type savedSegment struct {
	start, end string
	version    any
}

// segments yields the segments of a table, extended so that each possible key belongs to one.
func segments(content table.Content) iter.Seq2[savedSegment, table.Records] {
	return func(yield func(savedSegment, table.Records) bool) {
		last := table.Segment{Records: func(func(key, value []byte) bool) {}}
		for next := range content.Segments() {
			saved := savedSegment{start: last.Start, end: next.Start, version: last.Version}
			if next.Start != "" && !yield(saved, last.Records) {
				return
			}
			last = next
		}
		yield(savedSegment{start: last.Start, version: last.Version}, last.Records)
	}
}

// describe returns what the buckets contain after a state was saved, by the name of the table.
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

	old := c.saved
	saved := map[string]*savedTable{}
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

// endsAfter reports whether a key lies before the end of the segment.
func (s savedSegment) endsAfter(key []byte) bool { return s.end == "" || string(key) < s.end }

// writeTable writes the segments that have changed.
// If old is nil, the content of the bucket is unknown.
func (c *File) writeTable(bucket *bbolt.Bucket, old *savedTable, content table.Content) (*savedTable, error) {
	var known []savedSegment
	if old != nil {
		if old.hash == content.Hash() {
			return old, nil
		}
		known = old.segments
	}

	bucket.FillPercent = 0.9 // Most new keys come in order, so bbolt's default would leave half of each page empty.
	saved := &savedTable{hash: content.Hash(), segments: make([]savedSegment, 0, len(known))}
	for segment, records := range segments(content) {
		saved.segments = append(saved.segments, segment)
		for len(known) > 0 && known[0].start < segment.start {
			known = known[1:]
		}
		canCompare := segment.version != nil && len(known) > 0
		if canCompare && known[0] == segment {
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
			changed = append(changed, record{key: bytes.Clone(key), value: bytes.Clone(stored)})
		}
		if exists {
			oldKey, oldValue = cursor.Next()
		}
	}
	for ; oldKey != nil && segment.endsAfter(oldKey); oldKey, _ = cursor.Next() {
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
