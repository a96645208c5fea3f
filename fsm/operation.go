package fsm

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/operation"
)

// CommandVersion is the newest version of commands that this program can apply. A change that older programs must not ignore
// needs a new version, which [Operation.MinVersion] returns for the operations that contain it. The leader refuses these
// until all nodes support the version. So a cluster can be upgraded node by node.
const CommandVersion = 1

// Operation is a change of the state that the log carries: a [Write], a step of a restore, or events of the cluster.
type Operation interface {
	// Keys names what the operation changes. Operations with a common key need different log entries. An operation without
	// keys needs an entry of its own.
	Keys() []string

	// MinVersion returns the lowest command version that a node must support to apply the operation.
	MinVersion() int

	// Idempotent reports whether the operation may be proposed again after an unknown outcome, and then has the same result.
	Idempotent() bool

	// Validate checks the operation without a state. Call it before the operation is proposed. The machine does not call it
	// for an entry of the log, so that an old entry has the same result under newer rules.
	Validate() error

	// Command encodes the operation for [Machine.EncodeEntry].
	Command() []byte

	// apply changes the state. A result without an index gets that of the entry.
	apply(t *txn) (Result, error)
}

// Propose has the leader apply an operation, and returns its result.
type Propose func(ctx context.Context, op Operation) (Result, error)

// decoders has the decoder for each kind of operation. A decoded operation may share memory with b.
type decoders map[byte]func(b []byte) (Operation, error)

// operations lists all kinds of operations. The kinds are stored in the log, so they must not change.
func operations() decoders {
	return decoders{
		kindWrite:         decodeWrite,
		kindRestoreStep:   decodeRestoreStep,
		kindClusterEvents: decodeRecordEvents,
	}
}

// A log entry is a version in one byte, and fields in the protobuf wire format. A CRC32C stands in front. Fields with an
// unknown number are skipped, but an operation of an unknown kind is an error.
const (
	entryProposedAt protowire.Number = 1 // nanoseconds since 1970, for the history
	entryLeader     protowire.Number = 2 // the Raft ID of the node that proposed the entry
	entryOperation  protowire.Number = 3 // one for each operation: its kind in one byte, and its encoding
	entryRetention  protowire.Number = 4 // of maintenances in nanoseconds, by the setting of the leader
)

// command returns an encoded operation as a field of a log entry.
func command(kind byte, encoded []byte) []byte {
	b := protowire.AppendTag(make([]byte, 0, len(encoded)+binary.MaxVarintLen64), entryOperation, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(1+len(encoded)))
	return append(append(b, kind), encoded...)
}

// errUnreadable means that this node can't apply a committed entry. It must stop: if it skipped the entry, its state would
// differ from the other nodes'.
var errUnreadable = errors.New("can't read a log entry")

// logEntry is a decoded entry of the log.
type logEntry struct {
	index, term uint64
	version     int
	proposedAt  time.Time
	leader      string
	retention   time.Duration
	operations  []Operation
}

// EncodeEntry returns a log entry with commands. The version is the highest that one of them needs.
func (m *Machine) EncodeEntry(version int, leader string, commands [][]byte) []byte {
	if m.retention != 0 {
		commands = append(slices.Clip(commands), codec.AppendNumber(nil, entryRetention, m.retention))
	}
	return encodeEntry(version, time.Now(), leader, commands)
}

func encodeEntry(version int, proposedAt time.Time, leader string, commands [][]byte) []byte {
	b := []byte{byte(version)}
	b = codec.AppendNumber(b, entryProposedAt, proposedAt.UnixNano())
	b = appendBytes(b, entryLeader, []byte(leader))
	for _, c := range commands {
		b = append(b, c...)
	}
	return codec.AppendChecksummed(nil, b)
}

func (d decoders) entry(log *raft.Log) (*logEntry, error) {
	b, err := codec.VerifyChecksum(log.Data)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errUnreadable, err)
	}
	if len(b) == 0 || b[0] < 1 || b[0] > CommandVersion {
		return nil, fmt.Errorf("%w: this program supports command versions up to %d only; start a newer muster on this node",
			errUnreadable, CommandVersion)
	}
	e := &logEntry{index: log.Index, term: log.Term, version: int(b[0]), proposedAt: time.Unix(0, 0)}
	if err := d.fields(b[1:], e); err != nil {
		return nil, fmt.Errorf("%w: %w", errUnreadable, err)
	}
	return e, nil
}

// fields adds the fields in b to an entry.
func (d decoders) fields(b []byte, e *logEntry) error {
	return codec.EachField(b, func(f codec.Field) error {
		switch f.Number {
		case entryProposedAt:
			e.proposedAt = time.Unix(0, int64(f.Varint))
		case entryRetention:
			e.retention = time.Duration(f.Varint)
		case entryLeader:
			e.leader = string(f.Bytes)
		case entryOperation:
			if len(f.Bytes) == 0 || d[f.Bytes[0]] == nil {
				return fmt.Errorf("an operation has the unknown kind %.1q", f.Bytes)
			}
			op, err := d[f.Bytes[0]](f.Bytes[1:])
			e.operations = append(e.operations, op)
			return err
		}
		return nil
	})
}

// CheckCommand decodes and validates a command that another node sent. It returns the [Operation.Keys] and the
// [Operation.MinVersion].
func (m *Machine) CheckCommand(data []byte) (keys []string, version int, err error) {
	var e logEntry
	if err := m.decoders.fields(data, &e); err != nil {
		return nil, 0, err
	}
	if len(e.operations) != 1 {
		return nil, 0, fmt.Errorf("a command has %d operations instead of one", len(e.operations))
	}
	op := e.operations[0]
	return op.Keys(), op.MinVersion(), op.Validate()
}

// Result is the result of an operation that was applied.
type Result struct {
	Index   uint64             // of the log entry at which the operation took effect
	Results []operation.Result // of a write: one for each of its operations, in order

	Restored            bool // a restore has replaced the state; all instances have the index
	Instances, Services int  // in the restored state
}

const (
	resultIndex     protowire.Number = 1
	resultOperation protowire.Number = 2 // one for each operation
	resultInstances protowire.Number = 3
	resultServices  protowire.Number = 4
	resultRestored  protowire.Number = 5
)

// EncodeResult encodes a [Result] for another node.
func (m *Machine) EncodeResult(result any) []byte {
	r, _ := result.(Result)
	b := codec.AppendNumber(nil, resultIndex, r.Index)
	for _, operation := range r.Results {
		b = appendBytes(b, resultOperation, codec.AppendResult(nil, operation))
	}
	if r.Restored {
		b = codec.AppendNumber(b, resultRestored, 1)
		b = codec.AppendNumber(b, resultInstances, r.Instances)
		b = codec.AppendNumber(b, resultServices, r.Services)
	}
	return b
}

// DecodeResult decodes what [Machine.EncodeResult] encoded.
func (m *Machine) DecodeResult(data []byte) (any, error) {
	var r Result
	err := codec.EachField(data, func(f codec.Field) error {
		switch f.Number {
		case resultIndex:
			r.Index = f.Varint
		case resultOperation:
			result, err := codec.DecodeResult(f.Bytes)
			r.Results = append(r.Results, result)
			return err
		case resultInstances:
			r.Instances = int(f.Varint)
		case resultRestored:
			r.Restored = f.Varint != 0
		case resultServices:
			r.Services = int(f.Varint)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("decode the result of a command: %w", err)
	}
	return r, nil
}

func appendBytes(b []byte, number protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(b, number, protowire.BytesType), value)
}
