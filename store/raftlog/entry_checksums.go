package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/store/boltfile"
	"github.com/musterhq/muster/store/codec"
)

// logStore adds a checksum to every entry of the Raft log.
//
// The checksum is at the end of the entry's extensions, which exist for wrappers like this one. It
// is removed when the entry is read, so Raft never sees it or sends it to other nodes.
type logStore struct {
	path   string
	bolt   raft.LogStore
	fatal  *fatalError
	writer *fileWriter
	sizes  logSizes
}

func checksum(entry *raft.Log) uint32 {
	head := binary.BigEndian.AppendUint64(nil, entry.Index)
	head = binary.BigEndian.AppendUint64(head, entry.Term)
	head = append(head, byte(entry.Type))
	head = binary.BigEndian.AppendUint64(head, uint64(entry.AppendedAt.Unix()))
	head = binary.BigEndian.AppendUint32(head, uint32(entry.AppendedAt.Nanosecond()))
	head = binary.BigEndian.AppendUint64(head, uint64(len(entry.Data)))
	return codec.Checksum(head, entry.Data, entry.Extensions)
}

// withChecksum returns a copy of entry, because Raft still uses the original.
func withChecksum(entry *raft.Log) *raft.Log {
	c := *entry
	c.Extensions = append(make([]byte, 0, len(entry.Extensions)+crc32.Size), entry.Extensions...)
	c.Extensions = binary.LittleEndian.AppendUint32(c.Extensions, checksum(entry))
	return &c
}

// verify checks an entry that was read at index, and removes its checksum.
func verify(index uint64, entry *raft.Log) error {
	end := len(entry.Extensions) - crc32.Size
	if end < 0 {
		return errors.New("missing checksum")
	}
	sum := binary.LittleEndian.Uint32(entry.Extensions[end:])
	entry.Extensions = entry.Extensions[:end]
	if end == 0 {
		entry.Extensions = nil
	}
	switch {
	case checksum(entry) != sum:
		return errors.New("checksum mismatch")
	case entry.Index != index:
		return fmt.Errorf("stored entry has mismatched index %d", entry.Index)
	}
	return nil
}

// GetLog implements [raft.LogStore]. A corrupted entry is a fatal error.
func (s *logStore) GetLog(index uint64, entry *raft.Log) error {
	if err := s.fatal.get(); err != nil {
		return err
	}
	err := s.read(index, entry)
	if err != nil && !errors.Is(err, raft.ErrLogNotFound) {
		return s.fatal.set(refuse(errCorrupt, "entry %d of Raft log %s: %s", index, s.path, err))
	}
	return err
}

// read reads and verifies an entry.
func (s *logStore) read(index uint64, entry *raft.Log) error {
	err := boltfile.WithRecover(func() error { return s.bolt.GetLog(index, entry) })
	if errors.Is(err, raft.ErrLogNotFound) {
		return raft.ErrLogNotFound // not wrapped, because Raft compares the error with ==
	}
	if err != nil {
		return err
	}
	return verify(index, entry)
}

// StoreLog implements [raft.LogStore].
func (s *logStore) StoreLog(entry *raft.Log) error { return s.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements [raft.LogStore].
func (s *logStore) StoreLogs(entries []*raft.Log) error {
	copies := make([]*raft.Log, len(entries))
	var bytes int64
	for i, entry := range entries {
		copies[i] = withChecksum(entry)
		bytes += int64(len(entry.Data))
	}
	s.sizes.add(entries...)
	return s.write(bytes, func() error { return s.bolt.StoreLogs(copies) })
}

// DeleteRange implements [raft.LogStore].
func (s *logStore) DeleteRange(first, last uint64) error {
	s.sizes.remove(first, last)
	return s.write(0, func() error { return s.bolt.DeleteRange(first, last) })
}

func (s *logStore) write(bytes int64, f func() error) error {
	if err := s.fatal.get(); err != nil {
		return err
	}
	if err := s.writer.write(bytes, f); err != nil {
		return s.fatal.set(fmt.Errorf("write Raft log %s: %w", s.path, err))
	}
	return nil
}

// FirstIndex implements [raft.LogStore].
func (s *logStore) FirstIndex() (uint64, error) { return s.index(s.bolt.FirstIndex) }

// LastIndex implements [raft.LogStore].
func (s *logStore) LastIndex() (uint64, error) { return s.index(s.bolt.LastIndex) }

func (s *logStore) index(get func() (uint64, error)) (index uint64, err error) {
	if err := s.fatal.get(); err != nil {
		return 0, err
	}
	err = boltfile.WithRecover(func() (err error) {
		index, err = get()
		return err
	})
	if err != nil {
		return 0, s.fatal.set(refuse(errCorrupt, "Raft log %s: %s", s.path, err))
	}
	return index, nil
}
