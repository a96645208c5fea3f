package checkpoint

import (
	"bytes"
	"encoding/json"
	"fmt"
	"iter"

	"go.etcd.io/bbolt"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/table"
)

// A checkpoint has a bucket for each table, and one for the header. Every value starts with its CRC32C.
const (
	headerBucket = "meta"
	headerKey    = "header"
)

const (
	// format is the version of the checkpoint's format.
	format = 1

	// minReader is the lowest format whose readers understand the checkpoint. If new commands store data that older versions
	// of muster would lose, increase format, and write it as the new minReader once store.State.Commands includes such commands.
	// Until then, a node can be downgraded.
	minReader = 1
)

// header is JSON, so that all later versions can read it.
type header struct {
	Format    int `json:"format"`
	MinReader int `json:"min_reader"`
	store.Header
}

func encodeHeader(s store.State) ([]byte, error) {
	b, err := json.Marshal(header{Format: format, MinReader: minReader, Header: s.Header()})
	return codec.AppendChecksummed(nil, b), err
}

func decodeHeader(value []byte) (h header, err error) {
	b, err := codec.VerifyChecksum(value)
	if err == nil {
		err = json.Unmarshal(b, &h)
	}
	if err != nil {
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

// write replaces the saved state with the next one. It returns what the buckets contain if the transaction is committed.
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
			saved[t.Name], err = writeTable(bucket, old[t.Name], content)
		}
		if err != nil {
			return nil, err
		}
	}
	return saved, meta.Put([]byte(headerKey), header)
}

// writeTable writes the segments that have changed. If old is nil, the content of the bucket is unknown.
func writeTable(bucket *bbolt.Bucket, old *savedTable, content table.Content) (*savedTable, error) {
	var known []savedSegment
	if old != nil {
		if old.hash == content.Hash() {
			return old, nil
		}
		known = old.segments
	}
	if first, _ := bucket.Cursor().First(); first == nil {
		bucket.FillPercent = 0.9 // The keys come in order, so no page has to be split.
	}
	saved := &savedTable{content.Hash(), make([]savedSegment, 0, len(known))}
	for segment, records := range segments(content) {
		saved.segments = append(saved.segments, segment)
		for len(known) > 0 && known[0].start < segment.start {
			known = known[1:]
		}
		if segment.version != nil && len(known) > 0 && known[0] == segment {
			continue
		}
		if err := writeSegment(bucket, segment, records); err != nil {
			return nil, err
		}
	}
	return saved, nil
}

// writeSegment compares a range of keys in a bucket with records, and writes the differences.
func writeSegment(bucket *bbolt.Bucket, segment savedSegment, records table.Records) error {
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
