package store

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/table"
)

// MaxIdempotencyRecords is how many writes with an idempotency key are remembered. Records do not expire by time,
// because a leader whose clock is ahead would delete them on all nodes.
const MaxIdempotencyRecords = 262_144

// IdempotencyRecords holds the results of writes with an idempotency key.
//
// A value is immutable: its methods return a changed copy, which shares memory with the original. It can be read by any
// number of goroutines, but only one at a time may call Add.
type IdempotencyRecords struct {
	table.Ring[IdempotencyRecord]
	hash codec.Hash
}

// Idempotency returns the results of recent writes with an idempotency key.
func (s State) Idempotency() IdempotencyRecords { return Get[IdempotencyRecords](&s) }

// Hash returns the part of the state's hash. It is zero if there are no records.
func (r IdempotencyRecords) Hash() codec.Hash { return r.hash }

// Add adds a record. If there are too many, it removes the oldest one and returns it.
func (r IdempotencyRecords) Add(added *IdempotencyRecord) (_ IdempotencyRecords, removed *IdempotencyRecord) {
	r.hash.AddAll(idempotencyHash(r.Next(), added))
	r.Ring = r.Ring.Add(added)
	if r.Len() <= MaxIdempotencyRecords {
		return r, nil
	}
	first := r.First()
	removed = r.At(first)
	r.hash.RemoveAll(idempotencyHash(first, removed))
	r.Ring = r.Remove(first)
	return r, removed
}

// Segments implements [table.Content].
func (r IdempotencyRecords) Segments() iter.Seq[table.Segment] {
	return r.Pages(appendIdempotencyRecord)
}

// Load implements [Loadable].
func (r IdempotencyRecords) Load(key, value []byte) (_ IdempotencyRecords, err error) {
	if r.Ring, err = r.SkipTo(key, MaxIdempotencyRecords); err != nil {
		return r, err
	}
	record, err := decodeIdempotencyRecord(value)
	if err == nil {
		r, _ = r.Add(record)
	}
	return r, err
}

func idempotencyHash(number uint64, r *IdempotencyRecord) codec.Hash {
	b := append(make([]byte, 0, 256), "#idempotency\x00"...)
	return sha256.Sum256(appendIdempotencyRecord(table.AppendNumber(b, number), r))
}

// IdempotencyRecord has the result of a write with an idempotency key, so that the same write can get the same result again.
// It has codes instead of texts, because two versions of this program may use different texts, and the hash of the state
// covers the record.
type IdempotencyRecord struct {
	Key     string
	Request RequestHash // of the operations
	Index   uint64      // of the log entry with the write

	Error           ErrorCode // 0 if the write was applied
	FailedOperation int       // the position of the operation that caused the error
	Effects         []Effect  // of each operation; empty after an error
}

// RequestHash is the first half of a SHA-256.
type RequestHash [16]byte

// Effect is a [operation.Result] without the instance.
type Effect uint8

// The bits of an Effect.
const (
	EffectCreated Effect = 1 << iota
	EffectChanged
)

// EffectOf returns the effect in a result.
func EffectOf(r operation.Result) (e Effect) {
	if r.Created {
		e |= EffectCreated
	}
	if r.Changed {
		e |= EffectChanged
	}
	return e
}

// Result returns a result with this effect and an instance.
func (e Effect) Result(i *registry.Instance) operation.Result {
	return operation.Result{Instance: i, Created: e&EffectCreated != 0, Changed: e&EffectChanged != 0}
}

// ErrorCode identifies an error of package registry. The numbers are stored, so they must not change.
type ErrorCode uint64

const codeInvalid ErrorCode = 1

var codedErrors = [...]error{
	codeInvalid: registry.ErrInvalid,
	2:           registry.ErrServiceNotFound,
	3:           registry.ErrInstanceNotFound,
	4:           registry.ErrCheckNotFound,
	5:           registry.ErrPreconditionFailed,
	6:           registry.ErrSuperseded,
}

// ErrorCodeOf returns the code of an error, or that of [registry.ErrInvalid] for an unknown error.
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

const (
	// Field 1 is reserved for the identity of the client.
	recordKey             protowire.Number = 2
	recordRequest         protowire.Number = 3
	recordIndex           protowire.Number = 4
	recordError           protowire.Number = 5
	recordFailedOperation protowire.Number = 6
	recordEffect          protowire.Number = 7 // one for each operation, even if it is zero
)

// appendIdempotencyRecord appends an encoded record to b.
func appendIdempotencyRecord(b []byte, r *IdempotencyRecord) []byte {
	b = codec.AppendText(b, recordKey, r.Key)
	b = codec.AppendText(b, recordRequest, string(r.Request[:]))
	b = codec.AppendNumber(b, recordIndex, r.Index)
	b = codec.AppendNumber(b, recordError, r.Error)
	b = codec.AppendNumber(b, recordFailedOperation, r.FailedOperation)
	for _, e := range r.Effects {
		b = protowire.AppendVarint(protowire.AppendTag(b, recordEffect, protowire.VarintType), uint64(e))
	}
	return b
}

// decodeIdempotencyRecord decodes what [appendIdempotencyRecord] has appended.
func decodeIdempotencyRecord(b []byte) (*IdempotencyRecord, error) {
	r := new(IdempotencyRecord)
	err := codec.Decode(b, func(f codec.Field) error {
		switch f.Number {
		case recordKey:
			return codec.DecodeText(f, "key", &r.Key)
		case recordRequest:
			if len(f.Bytes) != copy(r.Request[:], f.Bytes) || len(f.Bytes) != len(r.Request) {
				return fmt.Errorf("request: the hash has %d bytes", len(f.Bytes))
			}
		case recordIndex:
			return codec.DecodeNumber(f, "index", &r.Index)
		case recordError:
			return codec.DecodeEnum(f, "error", &r.Error, len(codedErrors))
		case recordFailedOperation:
			return codec.DecodeNumber(f, "failed_operation", &r.FailedOperation)
		case recordEffect:
			r.Effects = append(r.Effects, Effect(f.Varint))
			return f.Check("effect", protowire.VarintType)
		}
		return nil
	})
	if err == nil && r.Key == "" {
		err = fmt.Errorf("%w: the key is missing", codec.ErrCorrupt)
	}
	return r, err
}
