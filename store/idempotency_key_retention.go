package store

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/memlimit"
	"github.com/musterhq/muster/store/table"
)

// idempotencyBytes estimates the memory of a record. It includes the record's entry in the index of
// the state machine, but not its key and its effects.
const idempotencyBytes = 160

// IdempotencyRecords holds the results of writes with an idempotency key. Records do not expire by
// time, because a leader whose clock is ahead would delete them on all nodes.
//
// A value is immutable: its methods return a changed copy, which shares memory with the original.
// It can be read by any number of goroutines, but only one at a time may call Add.
type IdempotencyRecords struct {
	table.Ring[*IdempotencyRecord]
	hash  codec.Hash
	bytes int
}

// Idempotency returns the results of recent writes with an idempotency key.
func (s State) Idempotency() IdempotencyRecords { return Get[IdempotencyRecords](&s) }

// Hash returns this table's part of the state's hash. It is zero if there are no records.
func (r IdempotencyRecords) Hash() codec.Hash { return r.hash }

// Add adds a record.
func (r IdempotencyRecords) Add(added *IdempotencyRecord) IdempotencyRecords {
	r.hash.AddAll(idempotencyHash(r.Next(), added))
	r.bytes += added.size()
	r.Ring = r.Ring.Add(added)
	return r
}

// Trim removes the oldest records that exceed the size limit of a registry with a number of
// instances, and returns them.
func (r IdempotencyRecords) Trim(instances int) (_ IdempotencyRecords, removed []*IdempotencyRecord) {
	for r.bytes > memlimit.Idempotency.Bytes(instances) && r.Len() > 1 {
		first := r.First()
		oldest := r.At(first)
		r.hash.RemoveAll(idempotencyHash(first, oldest))
		r.bytes -= oldest.size()
		r.Ring = r.Remove(first)
		removed = append(removed, oldest)
	}
	return r, removed
}

// Segments implements [table.Content].
func (r IdempotencyRecords) Segments() iter.Seq[table.Segment] {
	return r.Pages(appendIdempotencyRecord)
}

// Load implements [Loadable].
func (r IdempotencyRecords) Load(key, value []byte) (_ IdempotencyRecords, err error) {
	maxRecords := memlimit.Idempotency.Bytes(memlimit.MaxInstances) / idempotencyBytes
	r.Ring, err = r.SkipTo(key, maxRecords)
	if err != nil {
		return r, err
	}

	record, err := decodeIdempotencyRecord(value)
	if err != nil {
		return r, err
	}
	return r.Add(record), nil
}

func idempotencyHash(number uint64, r *IdempotencyRecord) codec.Hash {
	b := append(make([]byte, 0, 256), "#idempotency\x00"...)
	return sha256.Sum256(appendIdempotencyRecord(table.AppendNumber(b, number), r))
}

// IdempotencyRecord has the result of a write with an idempotency key, so that the same write can
// get the same result again. It has codes instead of error messages, because two versions of Muster
// may use different messages, and the hash of the state covers the record.
type IdempotencyRecord struct {
	Key     string
	Request RequestHash // of the operations
	Index   uint64      // of the log entry with the write

	Error           ErrorCode // 0 if the write was applied
	FailedOperation int       // the position of the operation that caused the error
	Effects         []Effect  // of each operation; empty after an error
}

// size estimates the memory of the record; see package memlimit.
func (r *IdempotencyRecord) size() int { return idempotencyBytes + len(r.Key) + 2*len(r.Effects) }

// RequestHash is the first half of a SHA-256.
type RequestHash [16]byte

// Effect is the result of an operation without the instance.
type Effect struct{ Created, Changed bool }

// ErrorCode identifies the error of a refused write.
// The numbers are stored, so they must not change.
type ErrorCode uint64

const codeInvalid ErrorCode = 1

var codedErrors = [...]error{
	codeInvalid: registry.ErrInvalid,
	2:           registry.ErrServiceNotFound,
	3:           registry.ErrInstanceNotFound,
	4:           registry.ErrCheckNotFound,
	5:           registry.ErrPreconditionFailed,
	6:           registry.ErrSuperseded,
	7:           registry.ErrPolicyNotFound,
	8:           registry.ErrRolloutNotFound,
	9:           fault.ErrConflict,
}

// ErrorCodeOf returns the code of an error, or the code of [registry.ErrInvalid] for an unknown
// error.
func ErrorCodeOf(err error) ErrorCode {
	for code, coded := range codedErrors {
		if coded != nil && errors.Is(err, coded) {
			return ErrorCode(code)
		}
	}
	return codeInvalid
}

// Err returns the error with this code, or nil for 0.
func (c ErrorCode) Err() error { return codedErrors[c] }

func (r *IdempotencyRecord) fields(c *codec.Coder) {
	codec.String(c, 2, "key", &r.Key)
	codec.Array(c, 3, "request", r.Request[:])
	codec.Number(c, 4, "index", &r.Index)
	codec.Enum(c, 5, "error", &r.Error, ErrorCode(len(codedErrors)))
	codec.Number(c, 6, "failed_operation", &r.FailedOperation)
	codec.List(c, 7, "effects", &r.Effects, func(e *Effect) {
		codec.Bool(c, 1, "created", &e.Created)
		codec.Bool(c, 2, "changed", &e.Changed)
	})
}

func appendIdempotencyRecord(b []byte, r *IdempotencyRecord) []byte { return codec.Append(b, r.fields) }

func decodeIdempotencyRecord(b []byte) (*IdempotencyRecord, error) {
	r := new(IdempotencyRecord)
	err := codec.Decode(b, r.fields)
	if err == nil && r.Key == "" {
		err = fmt.Errorf("%w: missing idempotency key", codec.ErrCorrupt)
	}
	return r, err
}
