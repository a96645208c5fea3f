// Package table defines the interface that each table in the replicated state implements. A table
// must be able to hash its contents and list its records in key order. Snapshots and checkpoints
// rely only on this interface, so each table can choose its own in-memory representation.
//
// This package is part of the Muster server. It is not a stable API.
package table

import (
	"encoding/binary"
	"iter"
	"slices"

	"github.com/musterhq/muster/store/codec"
)

// Content is an immutable version of a table.
type Content interface {
	// Hash returns the table's part of the state's hash, in constant time. It covers all that the
	// records contain, and is zero for an empty table.
	Hash() codec.Hash

	// Segments yields all records in the order of their keys.
	// Equal contents have equal records, but may divide them into different segments.
	Segments() iter.Seq[Segment]
}

// Records yields keys and values. No key is empty.
// A key and its value are valid only until the next record.
type Records = iter.Seq2[[]byte, []byte]

// Segment is a range of keys in a table. A checkpoint skips the segments that have not changed.
type Segment struct {
	Start   string // not higher than the first key, and higher than all keys of the previous segment
	Records Records

	// Version is a comparable value that differs whenever the records differ, or nil if the table
	// has none. It stays in memory until the next checkpoint.
	Version any
}

// OneSegment returns the segments of a table that is small enough for a checkpoint to compare all
// records after a change.
func OneSegment(records Records) iter.Seq[Segment] {
	return slices.Values([]Segment{{Records: records}})
}

// OneRecord yields a single record.
func OneRecord(key string, value []byte) Records {
	return func(yield func(key, value []byte) bool) { yield([]byte(key), value) }
}

// numberSize is the number of bytes that [AppendNumber] appends.
const numberSize = 8

// AppendNumber appends a number to a key, so that the keys have the order of their numbers.
func AppendNumber(key []byte, number uint64) []byte {
	return binary.BigEndian.AppendUint64(key, number)
}
