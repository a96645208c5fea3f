// Package history records events that affect services and the cluster. Each kind of event has its
// own [Record] type. [History] is the table of records in the replicated state. An [Index] appends
// to the table, enforces its retention limits and serves queries.
//
// Records contain only structured data such as codes, names and numbers. Human-readable messages
// are not stored, because their wording can change between releases and every node must compute the
// same state hash. Instead, package node/timeline turns records into messages when they are read.
//
// The only free-form text in a record comes from external sources, such as health check output. It
// must never be parsed.
//
// This package is part of the Muster server. It is not a stable API.
package history

// Guide to the files in this package:
//
//   - history.go: the table, the common header and the encoding of a record
//   - transitions.go, exits.go, policy_changes.go, rollout_changes.go, incidents.go, failovers.go,
//     cluster_changes.go: the record types, each with the rules for adding it
//   - field_changes.go: the differences between two registrations or two policies
//   - recording.go: which changes of instances are recorded, and what a restore records
//   - retention.go: the limits, and which records are removed to meet them
//   - index.go: the lookup tables, which refer to records by their sequence numbers
//   - query.go: reading records, and finding out since when the history is complete

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/table"
)

// Record is a [*Transition], a [*PolicyChange], a [*RolloutChange], an [*IncidentChange], a
// [*Failover] or a [*ClusterChange]. A record must not be changed once it is in a history.
type Record interface {
	// Head returns the fields that all records have.
	Head() *Header

	// budget returns the size limit that the record counts against.
	budget() budget

	// size estimates the record's memory in bytes. [sizeOf] adds the service name and the client.
	size() int

	// fields describes the encoding of the record without its header.
	fields(c *codec.Coder)

	// isComplete reports whether a decoded record has all fields that its type requires.
	isComplete() bool
}

// Header has the fields that all records have.
type Header struct {
	Service     string        // empty only in a [ClusterChange]
	Index, Term uint64        // of the log entry
	Time        int64         // when the leader proposed the entry, in nanoseconds since 1970
	By          *codec.Client // who requested the change; nil if the registry decided it

	// Truncated means that the size limit of budgetConditions has removed older records. Each
	// record copies the flag from the record before it, so the flag survives a snapshot.
	Truncated bool
}

// Head implements [Record].
func (h *Header) Head() *Header { return h }

// Origin is the log entry and the client from which a change came.
type Origin struct {
	Index, Term uint64
	ProposedAt  time.Time
	By          codec.Client // zero if the registry decided the change
	Instances   int          // in the registry after the change, for the size limits
}

func (o *Origin) header(service string) Header {
	h := Header{Service: service, Index: o.Index, Term: o.Term, Time: o.ProposedAt.UnixNano()}
	if o.By != (codec.Client{}) {
		h.By = new(o.By)
	}
	return h
}

// History holds the records in the order of the log. Each has a sequence number that is never
// reused. The records of an instance stay after it is deregistered.
//
// A value is immutable, like a [table.Ring].
type History struct {
	table.Ring[Record]
	hash codec.Hash
}

// Hash returns this table's part of the state's hash. It is zero if there are no records.
func (h History) Hash() codec.Hash { return h.hash }

// Add adds a record. Consecutive records share the memory of an equal client or cause, because one
// batch can register many instances, and many leases can expire at the same time.
func (h History) Add(r Record) History {
	if last := h.Newest(); last != nil {
		shareWithPrevious(r, last)
	}
	h.hash.AddAll(recordHash(h.Next(), r))
	h.Ring = h.Ring.Add(r)
	return h
}

func shareWithPrevious(r, previous Record) {
	if by := previous.Head().By; pointToEqual(r.Head().By, by) {
		r.Head().By = by
	}
	t, _ := r.(*Transition)
	before, _ := previous.(*Transition)
	if t != nil && before != nil && t.Cause.equal(before.Cause) {
		t.Cause = before.Cause
	}
}

// pointToEqual reports whether both pointers are nil, or point to equal values.
func pointToEqual[T comparable](a, b *T) bool {
	if a == nil || b == nil {
		return a == b
	}
	return *a == *b
}

func (h History) truncated() bool {
	newest := h.Newest()
	return newest != nil && newest.Head().Truncated
}

// Remove removes the record with the given number, which must exist and must not be the newest.
func (h History) Remove(number uint64) History {
	h.hash.RemoveAll(recordHash(number, h.At(number)))
	h.Ring = h.Ring.Remove(number)
	return h
}

// Segments implements [table.Content].
func (h History) Segments() iter.Seq[table.Segment] { return h.Pages(appendRecord) }

// Load checks a record of [History.Segments], and returns the history with it.
func (h History) Load(key, value []byte) (_ History, err error) {
	h.Ring, err = h.SkipTo(key, maxRecords())
	if err != nil {
		return h, err
	}
	r, err := decodeRecord(value)
	if err != nil && isPrerelease(value) {
		return h, ErrPrerelease
	}
	if err != nil {
		return h, err
	}
	return h.Add(r), nil
}

// ErrPrerelease is the error for a record that only package server/prerelease can read.
var ErrPrerelease = errors.New("the data is from a version before 0.1; see the upgrade steps in the changelog")

// isPrerelease recognizes an old record by its second field, which is a number today.
func isPrerelease(record []byte) bool {
	var id string
	return codec.Decode(record, func(c *codec.Coder) { codec.String(c, 2, "id", &id) }) == nil && id != ""
}

func recordHash(number uint64, r Record) codec.Hash {
	b := append(make([]byte, 0, 512), "#history\x00"...)
	return sha256.Sum256(appendRecord(table.AppendNumber(b, number), r))
}

// recordFields describes a record: its header, and one field whose number is the type of the
// record.
func recordFields(c *codec.Coder, h *Header, r *Record) {
	codec.String(c, 1, "service", &h.Service)
	codec.Number(c, 2, "index", &h.Index)
	codec.Number(c, 3, "term", &h.Term)
	codec.Number(c, 4, "time", &h.Time)
	codec.Optional(c, 5, "by", &h.By, func(by *codec.Client) { by.Fields(c) })
	codec.Bool(c, 6, "truncated", &h.Truncated)

	recordType[Transition](c, 7, "instance", r)
	recordType[PolicyChange](c, 8, "policy", r)
	recordType[RolloutChange](c, 9, "rollout", r)
	recordType[IncidentChange](c, 10, "incident", r)
	recordType[Failover](c, 11, "failover", r)
	recordType[ClusterChange](c, 12, "cluster", r)
}

// recordType describes the field that is present if a record has the type *T. When it decodes the
// field, [codec.Optional] allocates a new value, which then becomes the record.
func recordType[T any, P interface {
	*T
	Record
}](c *codec.Coder, number protowire.Number, name string, r *Record) {
	before, _ := (*r).(P)
	p := (*T)(before)
	codec.Optional(c, number, name, &p, func(p *T) { P(p).fields(c) })
	if wasDecoded := P(p) != before; wasDecoded {
		*r = P(p)
	}
}

func appendRecord(b []byte, r Record) []byte {
	return codec.Append(b, func(c *codec.Coder) { recordFields(c, r.Head(), &r) })
}

func decodeRecord(b []byte) (r Record, err error) {
	var header Header
	if err := codec.Decode(b, func(c *codec.Coder) { recordFields(c, &header, &r) }); err != nil {
		return nil, err
	}
	if r == nil {
		return nil, fmt.Errorf("%w: unknown record type", codec.ErrCorrupt)
	}
	*r.Head() = header

	_, isAboutCluster := r.(*ClusterChange)
	lacksService := header.Service == ""
	if lacksService != isAboutCluster || !r.isComplete() {
		return nil, fmt.Errorf("%w: %T has a missing or invalid field", codec.ErrCorrupt, r)
	}
	if t, ok := r.(*Transition); ok {
		t.Cause = t.Cause.shared()
	}
	return r, nil
}
