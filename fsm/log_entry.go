package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/store/codec"
)

// entryCommand is the number of the field that a log entry has for each of its commands. The field
// contains the kind of the command in one byte, and then the encoded command.
const entryCommand = 3

// encodeCommand returns an encoded command as a field of a log entry.
func encodeCommand(kind byte, encoded []byte) []byte {
	b := make([]byte, 0, len(encoded)+binary.MaxVarintLen64)
	b = protowire.AppendTag(b, entryCommand, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(1+len(encoded)))
	b = append(b, kind)
	return append(b, encoded...)
}

// errUnreadable means that this node can't apply a committed entry. The node must stop: if it
// skipped the entry, its state would differ from the other nodes'.
var errUnreadable = errors.New("unreadable log entry")

// logEntry is an entry of the log. It is encoded as a CRC32C, the version in one byte, and fields.
// Fields with an unknown number are skipped, but a command of an unknown kind is an error.
type logEntry struct {
	index, term uint64
	version     int
	proposedAt  int64  // in nanoseconds since 1970
	leader      string // the Raft ID of the node that proposed the entry
	commands    []Command
}

func (e *logEntry) time() time.Time { return time.Unix(0, e.proposedAt) }

// header describes the fields before the commands.
func (e *logEntry) header(c *codec.Coder) {
	codec.Number(c, 1, "proposed_at", &e.proposedAt)
	codec.String(c, 2, "leader", &e.leader)
}

// EncodeEntry returns a log entry with commands. The version is the highest that all nodes support.
func (*Machine) EncodeEntry(version int, leader string, commands [][]byte) []byte {
	e := logEntry{version: version, proposedAt: time.Now().UnixNano(), leader: leader}
	return e.encode(commands)
}

func (e *logEntry) encode(commands [][]byte) []byte {
	b := codec.Append([]byte{byte(e.version)}, e.header)
	for _, c := range commands {
		b = append(b, c...)
	}
	return codec.AppendChecksummed(nil, b)
}

// entry verifies and decodes an entry of the log. The error wraps [errUnreadable].
func (d decoders) entry(log *raft.Log) (*logEntry, error) {
	b, err := codec.VerifyChecksum(log.Data)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errUnreadable, err)
	}

	version := 0
	if len(b) > 0 {
		version = int(b[0])
	}
	if version < 1 || version > CommandVersion {
		const format = "%w: this binary only supports command versions up to %d; upgrade Muster on this node"
		return nil, fmt.Errorf(format, errUnreadable, CommandVersion)
	}

	e := &logEntry{index: log.Index, term: log.Term, version: version}
	if err := d.fields(b[1:], e); err != nil {
		return nil, fmt.Errorf("%w: %w", errUnreadable, err)
	}
	return e, nil
}

// fields decodes the fields in b into an entry.
func (d decoders) fields(b []byte, e *logEntry) error {
	return codec.Decode(b, func(c *codec.Coder) {
		e.header(c)
		codec.DecodeEach(c, entryCommand, "commands", func(b []byte) error {
			if len(b) == 0 || d[b[0]] == nil {
				return fmt.Errorf("unknown command kind %.1q", b)
			}
			command, err := d[b[0]](b[1:])
			e.commands = append(e.commands, command)
			return err
		})
	})
}
