package fsm

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/catalog"
)

// A snapshot is a stream of records, each with a checksum. The first byte of a record is its kind. The kinds come in the
// order of this list, services and instances in the order of their names. So each state has exactly one stream.
const (
	snapshotFormat = 1

	kindHeader        = 'H'
	kindService       = 'S' // followed by its instances
	kindInstance      = 'I'
	kindRetained      = 'M' // the maintenance of a deregistered instance
	kindRestoreResult = 'F' // of the last restore
	kindRestoreID     = 'R' // of the staged restore, followed by its chunks
	kindRestoreChunk  = 'C'
	kindFirstRecord   = 'N' // the number of the first idempotency record
	kindRecord        = 'K' // an idempotency record
	kindTransition    = 'X' // the number of a transition in 8 bytes, and the transition
	kindHistoryEnd    = 'L' // the number of the next transition
	kindEvents        = 'E' // all events of the cluster
	kindTrailer       = 'T'

	// maxRecordSize is more than ten times the size of the largest instance that the API accepts.
	maxRecordSize = 1 << 20

	streamBuffer = 256 << 10
)

type snapshotHeader struct {
	Format    int    `json:"format"`
	ClusterID string `json:"cluster_id"`
	Index     uint64 `json:"index"`
	Term      uint64 `json:"term"`
	StateHash string `json:"state_hash"`
	Commands  int    `json:"commands,omitempty"` // the newest command version that was applied
}

type snapshotService struct {
	Name      string        `json:"name"`
	Index     uint64        `json:"index"`
	ChangedAt registry.Time `json:"changed_at,omitempty"`
}

type snapshotTrailer struct {
	Instances int    `json:"instances"`
	SHA256    []byte `json:"sha256"` // of all records before the trailer, without their checksums
}

// errReplaying means that the state is newer than the last entry from Raft, which gives the snapshot its index.
var errReplaying = errors.New("no snapshot while the log is replayed up to the checkpoint")

// Snapshot implements [raft.FSM]. It returns at once; Persist writes the snapshot while further entries are applied.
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
	return &snapshot{state, m.Healthy}, nil
}

type snapshot struct {
	state   store.State
	healthy func() error
}

// Persist implements [raft.FSMSnapshot].
func (s *snapshot) Persist(sink raft.SnapshotSink) error {
	err := writeSnapshot(sink, s.state)
	if err == nil {
		err = s.healthy() // The state may have been found corrupted in the meantime.
	}
	if err != nil {
		return errors.Join(fmt.Errorf("write a snapshot: %w", err), sink.Cancel())
	}
	return sink.Close()
}

// Release implements [raft.FSMSnapshot].
func (s *snapshot) Release() {}

// Restore implements [raft.FSM]. If the snapshot can't be read, the machine fails, because Raft would continue with the
// entries after the snapshot.
func (m *Machine) Restore(from io.ReadCloser) error {
	defer func() { _ = from.Close() }()
	next, err := readSnapshot(from)
	m.mu.Lock()
	defer m.mu.Unlock()
	if err != nil {
		err = fmt.Errorf("restore a snapshot: %w", err)
		m.fail(err)
		return err
	}
	m.lastEntry = next.Index
	m.hashes.reset(next.Index, next.Hash)
	m.replace(&next)
	return nil
}

// Backup is a snapshot for an operator.
type Backup struct{ state store.State }

// Backup returns the newest state without what a restore would not bring back: the staged restore, the idempotency records,
// the history and the events of the cluster. It returns the error of [Machine.Healthy].
func (m *Machine) Backup() (Backup, error) {
	if err := m.Healthy(); err != nil {
		return Backup{}, err
	}
	s := m.State()
	s.Hash.RemoveAll(s.Restore.Hash())
	s.Hash.RemoveAll(s.Idempotency.Hash())
	s.Hash.RemoveAll(s.History.Hash())
	s.Hash.RemoveAll(s.Events.Hash())
	s.Restore, s.Idempotency, s.History = store.RestoreStaging{}, store.IdempotencyRecords{}, store.History{}
	s.Events = store.ClusterEvents{}
	return Backup{s}, nil
}

// Index returns the index of the state.
func (b Backup) Index() uint64 { return b.state.Index }

// WriteTo writes the snapshot, for [Inspect] and [Restore]. It always writes the same bytes.
func (b Backup) WriteTo(to io.Writer) (int64, error) {
	counter := &countingWriter{to: to}
	err := writeSnapshot(counter, b.state)
	return counter.bytes, err
}

type countingWriter struct {
	to    io.Writer
	bytes int64
}

func (w *countingWriter) Write(b []byte) (int, error) {
	n, err := w.to.Write(b)
	w.bytes += int64(n)
	return n, err
}

// writeSnapshot writes the stream of a state.
func writeSnapshot(to io.Writer, s store.State) error {
	buffer := bufio.NewWriterSize(to, streamBuffer)
	w := snapshotWriter{records: codec.NewWriter(buffer, maxRecordSize), sum: sha256.New()}
	w.json(kindHeader, snapshotHeader{
		Format: snapshotFormat, ClusterID: s.ClusterID, Index: s.Index, Term: s.Term,
		StateHash: s.Hash.String(), Commands: s.Commands,
	})
	w.state(s)
	w.json(kindTrailer, snapshotTrailer{s.Registry.Len(), w.sum.Sum(nil)})
	return errors.Join(w.err, buffer.Flush())
}

// snapshotWriter writes records until the first error.
type snapshotWriter struct {
	records *codec.Writer
	sum     hash.Hash
	err     error
}

func (w *snapshotWriter) state(s store.State) {
	var b []byte
	for service := range s.Registry.Services() {
		w.json(kindService, snapshotService{service.Name(), service.Index(), service.ChangedAt()})
		for i := range service.Instances() {
			b = codec.AppendInstance(append(b[:0], kindInstance), i)
			w.append(b)
		}
	}
	for _, m := range s.Registry.Retained() {
		w.append(codec.AppendRetained([]byte{kindRetained}, m))
	}
	if result := s.Restore.LastResult(); result.ID != "" {
		w.json(kindRestoreResult, result)
	}
	if id := s.Restore.ID(); id != "" {
		w.append(append([]byte{kindRestoreID}, id...))
	}
	for _, chunk := range s.Restore.Chunks() {
		w.append(append([]byte{kindRestoreChunk}, chunk...))
	}
	if s.Idempotency.Next() > 0 {
		w.json(kindFirstRecord, s.Idempotency.First())
	}
	for _, record := range s.Idempotency.Since(0) {
		b = codec.AppendIdempotencyRecord(append(b[:0], kindRecord), record)
		w.append(b)
	}
	for number, t := range s.History.Since(0) {
		b = binary.BigEndian.AppendUint64(append(b[:0], kindTransition), number)
		b = codec.AppendTransition(b, t)
		w.append(b)
	}
	if s.History.Next() > 0 {
		w.json(kindHistoryEnd, s.History.Next())
	}
	if s.Events.Recorded() > 0 {
		w.append(append([]byte{kindEvents}, s.Events.Encode()...))
	}
}

func (w *snapshotWriter) json(kind byte, v any) {
	b, err := json.Marshal(v)
	w.err = errors.Join(w.err, err)
	w.append(append([]byte{kind}, b...))
}

func (w *snapshotWriter) append(record []byte) {
	if w.err != nil {
		return
	}
	w.sum.Write(record) // never returns an error
	w.err = w.records.Append(record)
}

// readSnapshot reads the whole stream of a state. The error says what is wrong with the stream.
func readSnapshot(from io.Reader) (store.State, error) {
	txn := catalog.NewState().Txn()
	r, err := readStream(from, func(i *registry.Instance, service snapshotService) {
		txn.SetTime(service.ChangedAt.Time())
		txn.Restore(i)
		txn.RestoreServiceIndex(i.Service, service.Index)
	})
	if err != nil {
		return store.State{}, err
	}
	txn.RestoreRetained(r.retained)
	txn.FinishRestore(r.state.Index)
	r.state.Registry = txn.Commit()
	return r.state, nil
}

// snapshotReader checks the records of a stream. It does not keep the instances, so its memory is limited whatever the
// stream contains.
type snapshotReader struct {
	records *codec.Reader
	sum     hash.Hash
	put     func(i *registry.Instance, service snapshotService)

	header    snapshotHeader
	state     store.State // without Registry
	instances int
	retained  []*catalog.RetainedMaintenance
	complete  bool // the trailer was read

	service   snapshotService // to which the next instances belong
	id        string          // the last instance of the service
	restoreID string          // to which the next chunks belong
}

// readStream reads a stream to its end, and passes each instance to put, which may keep and change it. If readStream returns
// an error, the instances may be wrong.
func readStream(from io.Reader, put func(i *registry.Instance, service snapshotService)) (*snapshotReader, error) {
	r := &snapshotReader{
		records: codec.NewReader(bufio.NewReaderSize(from, streamBuffer), maxRecordSize), sum: sha256.New(), put: put,
	}
	for {
		record, err := r.records.Next()
		switch {
		case errors.Is(err, io.EOF) && r.complete:
			return r, nil
		case errors.Is(err, io.EOF):
			err = errors.New("the trailer is missing")
		case err == nil && r.complete:
			err = errors.New("there are records after the trailer")
		case err == nil:
			err = r.read(record)
		}
		if err != nil {
			return nil, err
		}
	}
}

func (r *snapshotReader) read(record []byte) error {
	if len(record) == 0 {
		return errors.New("a record is empty")
	}
	kind, body := record[0], record[1:]
	if (kind == kindHeader) != (r.header.Format == 0) {
		return errors.New("there must be exactly one header at the start")
	}
	if kind == kindTrailer {
		return r.finish(body)
	}
	r.sum.Write(record) // never returns an error
	switch kind {
	case kindHeader:
		return r.readHeader(body)
	case kindService:
		return r.readService(body)
	case kindInstance:
		return r.readInstance(body)
	case kindRetained:
		return r.readRetained(body)
	case kindRestoreResult:
		var result store.RestoreResult
		err := json.Unmarshal(body, &result)
		r.state.Restore = r.state.Restore.Finish(result)
		return err
	case kindRestoreID:
		r.restoreID = string(body)
		return nil
	case kindRestoreChunk:
		if r.restoreID == "" || len(body) == 0 || r.state.Restore.Size()+len(body) > MaxSnapshotSize {
			return errors.New("a chunk belongs to no restore")
		}
		r.state.Restore = r.state.Restore.Add(r.restoreID, bytes.Clone(body))
		return nil
	case kindFirstRecord:
		var first uint64
		err := json.Unmarshal(body, &first)
		r.state.Idempotency = r.state.Idempotency.SkipTo(first)
		return err
	case kindRecord:
		record, err := codec.DecodeIdempotencyRecord(body)
		if err == nil {
			r.state.Idempotency, _ = r.state.Idempotency.Add(record)
		}
		return err
	case kindTransition:
		return r.readTransition(body)
	case kindHistoryEnd:
		var next uint64
		err := json.Unmarshal(body, &next)
		r.state.History = r.state.History.SkipTo(next)
		return err
	case kindEvents:
		events, err := store.DecodeClusterEvents(body)
		r.state.Events = events
		return err
	default:
		return fmt.Errorf("a record has the unknown kind %q", kind)
	}
}

func (r *snapshotReader) readHeader(body []byte) error {
	if err := json.Unmarshal(body, &r.header); err != nil {
		return fmt.Errorf("read the header: %w", err)
	}
	if r.header.Format != snapshotFormat {
		return fmt.Errorf("the snapshot has format %d, but this program reads format %d only: "+
			"use the muster that wrote the snapshot, or a newer one", r.header.Format, snapshotFormat)
	}
	r.state.ClusterID, r.state.Index, r.state.Term = r.header.ClusterID, r.header.Index, r.header.Term
	r.state.Commands = r.header.Commands
	return nil
}

func (r *snapshotReader) readService(body []byte) error {
	if err := r.endService(); err != nil {
		return err
	}
	var next snapshotService
	if err := json.Unmarshal(body, &next); err != nil {
		return fmt.Errorf("read a service: %w", err)
	}
	if next.Name <= r.service.Name {
		return fmt.Errorf("service %q comes after service %q", next.Name, r.service.Name)
	}
	r.service, r.id = next, ""
	return nil
}

func (r *snapshotReader) endService() error {
	if r.service.Name != "" && r.id == "" {
		return fmt.Errorf("service %q has no instance", r.service.Name)
	}
	return nil
}

func (r *snapshotReader) readInstance(body []byte) error {
	i, err := codec.DecodeInstance(body)
	switch {
	case err != nil:
		return err
	case i.Service != r.service.Name:
		return fmt.Errorf("an instance of service %q is among those of %q", i.Service, r.service.Name)
	case i.ID <= r.id:
		return fmt.Errorf("instance %q of service %q comes after %q", i.ID, i.Service, r.id)
	case !registry.ValidName(i.Service) || !registry.ValidName(i.ID):
		return fmt.Errorf("instance %q of service %q has an invalid name", i.ID, i.Service)
	}
	r.id = i.ID
	r.state.Hash.Add(i)
	r.instances++
	r.put(i, r.service)
	return nil
}

func (r *snapshotReader) readRetained(body []byte) error {
	const maxSize = 4 * registry.MaxReasonBytes
	m, err := codec.DecodeRetained(body)
	switch n := len(r.retained); {
	case err != nil:
		return err
	case n == catalog.MaxRetained || len(body) > maxSize:
		return errors.New("a retained maintenance is too large, or there are too many")
	case !registry.ValidName(m.Service) || !registry.ValidName(m.ID) || n > 0 && m.Compare(r.retained[n-1]) <= 0:
		return fmt.Errorf("the maintenance of instance %q of service %q has an invalid name or position", m.ID, m.Service)
	}
	r.retained = append(r.retained, m)
	return nil
}

func (r *snapshotReader) readTransition(body []byte) error {
	if len(body) < 8 || r.state.History.Len() == store.MaxTransitions+store.MaxUpdates {
		return errors.New("a transition has no number, or there are too many")
	}
	t, err := codec.DecodeTransition(body[8:])
	if err == nil {
		r.state.History = r.state.History.SkipTo(binary.BigEndian.Uint64(body)).Add(t, *t.Cause)
	}
	return err
}

// finish compares the trailer and the header with what was read.
func (r *snapshotReader) finish(body []byte) error {
	var trailer snapshotTrailer
	if err := errors.Join(r.endService(), json.Unmarshal(body, &trailer)); err != nil {
		return err
	}
	r.state.Hash.AddAll(codec.RetainedHash(r.retained))
	r.state.Hash.AddAll(r.state.Restore.Hash())
	r.state.Hash.AddAll(r.state.Idempotency.Hash())
	r.state.Hash.AddAll(r.state.History.Hash())
	r.state.Hash.AddAll(r.state.Events.Hash())
	switch {
	case trailer.Instances != r.instances:
		return fmt.Errorf("there are %d instances instead of %d", r.instances, trailer.Instances)
	case !bytes.Equal(trailer.SHA256, r.sum.Sum(nil)):
		return errors.New("the SHA-256 does not match the content")
	case r.header.StateHash != r.state.Hash.String():
		return errors.New("the state hash in the header does not match the content")
	}
	r.complete = true
	return nil
}
