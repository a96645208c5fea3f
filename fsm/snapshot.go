package fsm

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/codec"
)

// A snapshot is a stream of records, each with a checksum: a header, the records of all tables in
// their order, and a trailer. So each state has exactly one stream. The first byte of a record is
// its kind. In the record of a table, the length of the key, the key and the value follow.
const (
	snapshotFormat = 1

	kindHeader  = 'H' // a snapshotHeader in JSON
	kindTrailer = 'T' // the SHA-256 of all records before, without their checksums

	// maxRecordSize is about three times the size of the largest instance that the APIs accept.
	maxRecordSize = 1 << 20

	// StreamBuffer is the size in bytes of the buffer with which a snapshot is written or read.
	StreamBuffer = 256 << 10
)

type snapshotHeader struct {
	Format int `json:"format"`
	store.Header
}

// errReplaying means that the state, which was loaded from a checkpoint, is newer than the last
// entry from Raft. Raft gives a snapshot the index of that entry, which would not match the
// content.
var errReplaying = errors.New("cannot take a snapshot until the log has been replayed up to the checkpoint")

// Snapshot implements [raft.FSM]. It returns immediately; Persist writes the snapshot while further
// entries are applied.
func (m *Machine) Snapshot() (raft.FSMSnapshot, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.Healthy(); err != nil {
		return nil, err
	}
	state := m.State()
	if m.lastEntry < state.Index {
		return nil, errReplaying
	}
	return &snapshot{state: state, healthy: m.Healthy}, nil
}

type snapshot struct {
	state   store.State
	healthy func() error
}

// Persist implements [raft.FSMSnapshot].
func (s *snapshot) Persist(sink raft.SnapshotSink) error {
	err := WriteSnapshot(sink, s.state)
	if err == nil {
		err = s.healthy() // The state may have been found corrupted in the meantime.
	}
	if err != nil {
		return errors.Join(fmt.Errorf("write snapshot: %w", err), sink.Cancel())
	}
	return sink.Close()
}

// Release implements [raft.FSMSnapshot].
func (s *snapshot) Release() {}

// Restore implements [raft.FSM]. If the snapshot can't be read, the machine fails, because Raft
// would continue with the entries after the snapshot.
func (m *Machine) Restore(from io.ReadCloser) error {
	defer func() { _ = from.Close() }()
	next, _, err := readSnapshot(from, m.current.Load().Loader())
	if err == nil && next.Commands > CommandVersion {
		// The instances in the snapshot may have fields that this binary would ignore.
		err = fmt.Errorf("snapshot requires command version %d, but this binary only supports %d; upgrade Muster",
			next.Commands, CommandVersion)
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if err != nil {
		err = fmt.Errorf("restore snapshot: %w", err)
		m.fail(err)
		return err
	}
	m.lastEntry = next.Index
	m.hashes.reset(next.Index, next.Hash())
	m.replace(&next)
	return nil
}

// WriteSnapshot writes the stream of a state.
func WriteSnapshot(to io.Writer, s store.State) error {
	buffer := bufio.NewWriterSize(to, StreamBuffer)
	w := codec.NewWriter(buffer, maxRecordSize)
	sum := sha256.New()
	write := func(record []byte) error {
		sum.Write(record) // never returns an error
		return w.Append(record)
	}

	header, err := json.Marshal(snapshotHeader{Format: snapshotFormat, Header: s.Header()})
	if err != nil {
		return err
	}
	if err := write(append([]byte{kindHeader}, header...)); err != nil {
		return err
	}

	var record []byte
	for t, content := range s.Tables() {
		for segment := range content.Segments() {
			for key, value := range segment.Records {
				record = appendRecord(record[:0], t.Kind, key, value)
				if err := write(record); err != nil {
					return err
				}
			}
		}
	}

	trailer := sum.Sum([]byte{kindTrailer})
	return errors.Join(w.Append(trailer), buffer.Flush())
}

func appendRecord(b []byte, kind byte, key, value []byte) []byte {
	b = append(b, kind)
	b = protowire.AppendBytes(b, key)
	return append(b, value...)
}

// ReadSnapshot reads a stream to its end, and returns the state that the loader builds.
// The error says what is wrong with the stream.
func ReadSnapshot(from io.Reader, loader store.RecordLoader) (store.State, error) {
	state, _, err := readSnapshot(from, loader)
	return state, err
}

func readSnapshot(from io.Reader, loader store.RecordLoader) (store.State, snapshotHeader, error) {
	records := codec.NewReader(bufio.NewReaderSize(from, StreamBuffer), maxRecordSize)
	r := snapshotReader{loader: loader, sum: sha256.New()}
	for {
		record, err := records.Next()
		switch {
		case errors.Is(err, io.EOF) && r.complete:
			state, err := loader.Finish(r.header.Header)
			return state, r.header, err
		case errors.Is(err, io.EOF):
			err = errors.New("missing snapshot trailer")
		case err == nil:
			err = r.read(record)
		}
		if err != nil {
			return store.State{}, r.header, err
		}
	}
}

type snapshotReader struct {
	loader   store.RecordLoader
	sum      hash.Hash
	header   snapshotHeader
	complete bool // the trailer was read
}

func (r *snapshotReader) read(record []byte) error {
	switch {
	case r.complete:
		return errors.New("unexpected records after the snapshot trailer")
	case len(record) == 0:
		return errors.New("empty record")
	}

	kind := record[0]
	body := record[1:]
	isHeader := kind == kindHeader
	isFirst := r.header.Format == 0
	if isHeader != isFirst {
		return errors.New("snapshot must begin with exactly one header")
	}

	if kind == kindTrailer {
		r.complete = bytes.Equal(body, r.sum.Sum(nil))
		if !r.complete {
			return errors.New("SHA-256 checksum mismatch")
		}
		return nil
	}

	r.sum.Write(record) // never returns an error
	if kind == kindHeader {
		return r.readHeader(body)
	}
	key, n := protowire.ConsumeBytes(body)
	if len(key) == 0 {
		return errors.New("record has no key")
	}
	return r.loader.Add(kind, key, body[n:])
}

func (r *snapshotReader) readHeader(body []byte) error {
	if err := json.Unmarshal(body, &r.header); err != nil {
		return fmt.Errorf("read header: %w", err)
	}
	if r.header.Format != snapshotFormat {
		return fmt.Errorf("snapshot uses format %d, but this binary only supports format %d; "+
			"use the Muster version that wrote the snapshot, or a newer one", r.header.Format, snapshotFormat)
	}
	return nil
}
