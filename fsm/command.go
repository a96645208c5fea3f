package fsm

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/operation"
)

// CommandVersion is the newest version of commands that this program can apply. A change that older programs must not ignore
// needs a new version, which [Write.MinVersion] returns for the writes that contain it. The leader refuses these writes
// until all nodes support the version. So a cluster can be upgraded node by node.
const CommandVersion = 1

// A log entry is a version in one byte, and fields in the protobuf wire format. A CRC32C stands in front. Fields with an
// unknown number are skipped.
const (
	entryProposedAt  protowire.Number = 1 // nanoseconds since 1970, for the history
	entryLeader      protowire.Number = 2 // the Raft ID of the node that proposed the entry
	entryWrite       protowire.Number = 3 // one for each write
	entryRestoreStep protowire.Number = 4 // the only command of its entry
	entryEvents      protowire.Number = 5 // the only command of its entry
	entryRetention   protowire.Number = 6 // of maintenances in nanoseconds, by the setting of the leader

	writeBy        protowire.Number = 1
	writeOperation protowire.Number = 2 // one for each operation
	writeKey       protowire.Number = 3
	writeTerm      protowire.Number = 4
)

// errUnreadable means that this node can't apply a committed entry. It must stop: if it skipped the entry, its state would
// differ from the other nodes'.
var errUnreadable = errors.New("can't read a log entry")

// Write is a request to change the state. Either all of its operations are applied or none.
type Write struct {
	// Key is an idempotency key. A write with a key that was used before is not applied again, and gets the same result. An
	// empty key is never the same as another one.
	Key string

	// Term makes the write valid in one term only, for decisions of a leader that may be outdated in the next term. 0 means
	// any term.
	Term uint64

	// By is the client that requested the write, for the history. It is zero for decisions of the registry itself.
	By codec.Client

	Operations []operation.Operation
}

// Outcome is the result of a write that was applied.
type Outcome struct {
	Index   uint64             // of the log entry
	Results []operation.Result // one for each operation, in order
}

// Command returns the write as a command for the log.
func (w Write) Command() []byte { return appendBytes(nil, entryWrite, w.encode()) }

// MinVersion returns the lowest command version that a node must support to apply the write.
func (w Write) MinVersion() int { return 1 }

// Keys names the instances that the write changes. Two writes with a common key need different log entries: they would have
// the same index, and a client could not tell the two versions of an instance apart with If-Match.
func (w Write) Keys() []string {
	keys := make([]string, len(w.Operations))
	for i, op := range w.Operations {
		service, id := op.Target()
		keys[i] = service + "\x00" + id
	}
	return keys
}

func (w Write) encode() []byte {
	var operation []byte
	b := codec.AppendClient(nil, writeBy, w.By)
	for _, op := range w.Operations {
		operation = codec.AppendOperation(operation[:0], op)
		b = appendBytes(b, writeOperation, operation)
	}
	if w.Key != "" {
		b = appendBytes(b, writeKey, []byte(w.Key))
	}
	if w.Term != 0 {
		b = appendVarint(b, writeTerm, w.Term)
	}
	return b
}

func decodeWrite(b []byte) (w Write, err error) {
	err = codec.EachField(b, func(f codec.Field) (err error) {
		switch f.Number {
		case writeBy:
			w.By, err = codec.DecodeClient(f.Bytes)
			return err
		case writeOperation:
			op, err := codec.DecodeOperation(f.Bytes)
			w.Operations = append(w.Operations, op)
			return err
		case writeKey:
			w.Key = string(f.Bytes)
		case writeTerm:
			w.Term = f.Varint
		}
		return nil
	})
	return w, err
}

// command is the decoded content of a log entry: writes, one step of a restore, or events of the cluster.
type command struct {
	version    int
	proposedAt time.Time
	leader     string
	retention  time.Duration
	writes     []Write
	step       *restoreStep
	events     *eventsCommand
}

// EncodeEntry returns a log entry with commands. The version is the highest that one of them needs.
func (m *Machine) EncodeEntry(version int, leader string, commands [][]byte) []byte {
	if m.retention != 0 {
		commands = append(slices.Clip(commands), appendVarint(nil, entryRetention, uint64(m.retention)))
	}
	return encodeEntry(version, time.Now(), leader, commands)
}

func encodeEntry(version int, proposedAt time.Time, leader string, commands [][]byte) []byte {
	b := []byte{byte(version)}
	b = appendVarint(b, entryProposedAt, uint64(proposedAt.UnixNano()))
	b = appendBytes(b, entryLeader, []byte(leader))
	for _, c := range commands {
		b = append(b, c...)
	}
	return codec.AppendChecksummed(nil, b)
}

func decodeEntry(entry []byte) (*command, error) {
	b, err := codec.VerifyChecksum(entry)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errUnreadable, err)
	}
	if len(b) == 0 || b[0] < 1 || b[0] > CommandVersion {
		return nil, fmt.Errorf("%w: this program supports command versions up to %d only; start a newer muster on this node",
			errUnreadable, CommandVersion)
	}
	c := &command{version: int(b[0])}
	if err := c.decode(b[1:]); err != nil {
		return nil, fmt.Errorf("%w: %w", errUnreadable, err)
	}
	return c, nil
}

// decode adds the fields in b to the command. The data of a restore step is a part of b.
func (c *command) decode(b []byte) error {
	return codec.EachField(b, func(f codec.Field) (err error) {
		switch f.Number {
		case entryProposedAt:
			c.proposedAt = time.Unix(0, int64(f.Varint))
		case entryRetention:
			c.retention = time.Duration(f.Varint)
		case entryLeader:
			c.leader = string(f.Bytes)
		case entryWrite:
			var w Write
			w, err = decodeWrite(f.Bytes)
			c.writes = append(c.writes, w)
		case entryRestoreStep:
			c.step, err = decodeRestoreStep(f.Bytes)
		case entryEvents:
			c.events, err = decodeEventsCommand(f.Bytes)
		}
		return err
	})
}

// CheckCommand decodes and validates a command that another node sent. It returns the [Write.Keys] and the
// [Write.MinVersion] of a write. The other commands have no keys: each needs a log entry of its own.
func (m *Machine) CheckCommand(data []byte) (keys []string, version int, err error) {
	var c command
	if err := c.decode(data); err != nil {
		return nil, 0, err
	}
	switch other := c.step != nil || c.events != nil; {
	case other && len(c.writes) == 0 && (c.step == nil || c.events == nil):
		return nil, 1, nil
	case other || len(c.writes) != 1:
		return nil, 0, errors.New("a command must contain one write, one step of a restore, or events of the cluster")
	}
	w := c.writes[0]
	for i, op := range w.Operations {
		if err := op.Validate(); err != nil {
			return nil, 0, &operation.Error{Position: i, Err: err}
		}
	}
	return w.Keys(), w.MinVersion(), nil
}

// The fields of a result that the leader sends to another node.
const (
	resultIndex     protowire.Number = 1
	resultOperation protowire.Number = 2 // one for each operation

	resultRestoreIndex protowire.Number = 3 // if a restore has replaced the state
	resultInstances    protowire.Number = 4
	resultServices     protowire.Number = 5
)

// EncodeResult encodes an [Outcome] or a [RestoreResult] for another node.
func (m *Machine) EncodeResult(result any) (b []byte) {
	switch r := result.(type) {
	case Outcome:
		b = appendVarint(b, resultIndex, r.Index)
		for _, operation := range r.Results {
			b = appendBytes(b, resultOperation, codec.AppendResult(nil, operation))
		}
	case RestoreResult:
		b = appendVarint(b, resultRestoreIndex, r.Index)
		b = appendVarint(b, resultInstances, uint64(r.Instances))
		b = appendVarint(b, resultServices, uint64(r.Services))
	}
	return b
}

// DecodeResult decodes what [Machine.EncodeResult] encoded.
func (m *Machine) DecodeResult(data []byte) (any, error) {
	var outcome Outcome
	var restored RestoreResult
	err := codec.EachField(data, func(f codec.Field) error {
		switch f.Number {
		case resultIndex:
			outcome.Index = f.Varint
		case resultOperation:
			result, err := codec.DecodeResult(f.Bytes)
			outcome.Results = append(outcome.Results, result)
			return err
		case resultRestoreIndex:
			restored.Index = f.Varint
		case resultInstances:
			restored.Instances = int(f.Varint)
		case resultServices:
			restored.Services = int(f.Varint)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("decode the result of a command: %w", err)
	}
	if restored != (RestoreResult{}) {
		return restored, nil
	}
	return outcome, nil
}

func appendBytes(b []byte, number protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(b, number, protowire.BytesType), value)
}

func appendVarint(b []byte, number protowire.Number, value uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, number, protowire.VarintType), value)
}
