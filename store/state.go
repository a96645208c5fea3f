package store

import (
	"encoding/binary"
	"slices"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/store/catalog"
)

const (
	// MaxIdempotencyRecords is how many writes with an idempotency key are remembered. Records do not expire by time,
	// because a leader whose clock is ahead would delete them on all nodes.
	MaxIdempotencyRecords = 262_144

	// MaxTransitions is how many transitions of all instances are kept, without updates.
	MaxTransitions = 100_000

	// MaxTransitionsPerInstance keeps an instance that changes all the time from displacing the history of the others.
	MaxTransitionsPerInstance = 100

	// MaxUpdates is how many updates of all instances are kept; see [codec.Transition.IsUpdate]. They have limits of their own,
	// because some clients register again with new metadata every few seconds.
	MaxUpdates = 25_000

	// MaxUpdatesPerInstance is how many updates of one instance are kept.
	MaxUpdatesPerInstance = 10
)

// State is the replicated state after an entry of the Raft log. It is the same on all nodes.
type State struct {
	ClusterID   string
	Index       uint64     // of the last log entry that the state includes
	Term        uint64     // of this entry
	Hash        codec.Hash // of Registry, Restore, Idempotency, History and Events
	Registry    *catalog.State
	Restore     RestoreStaging
	Idempotency IdempotencyRecords
	History     History
	Events      ClusterEvents
	Commands    int // the highest version of the commands that led to this state
}

// NewState returns an empty state.
func NewState() State { return State{Registry: catalog.NewState()} }

// IdempotencyRecords holds the results of writes with an idempotency key. Each record has a number that is never used again.
//
// A value is immutable: its methods return a changed copy, which shares memory with the original. It can be read by any
// number of goroutines, but only one at a time may call Add.
type IdempotencyRecords struct {
	Ring[codec.IdempotencyRecord]
	hash codec.Hash
}

// Hash returns the part of the state's hash. It is zero if there are no records.
func (r IdempotencyRecords) Hash() codec.Hash { return r.hash }

// Add adds a record. If there are too many, it removes the oldest one and returns it.
func (r IdempotencyRecords) Add(added *codec.IdempotencyRecord) (_ IdempotencyRecords, removed *codec.IdempotencyRecord) {
	r.hash.AddAll(idempotencyHash(r.Next(), added))
	r.Ring = r.add(added)
	if r.Len() <= MaxIdempotencyRecords {
		return r, nil
	}
	first := r.First()
	removed = r.At(first)
	r.hash.RemoveAll(idempotencyHash(first, removed))
	r.Ring = r.removeFirst()
	return r, removed
}

// SkipTo makes next the number of the next record, unless it was used already.
func (r IdempotencyRecords) SkipTo(next uint64) IdempotencyRecords {
	r.next = max(r.next, next)
	return r
}

// Clear removes all records, but does not reset the numbers.
func (r IdempotencyRecords) Clear() IdempotencyRecords { return IdempotencyRecords{}.SkipTo(r.next) }

func idempotencyHash(number uint64, r *codec.IdempotencyRecord) codec.Hash {
	return itemHash("#idempotency\x00", number, r, codec.AppendIdempotencyRecord)
}

// History holds the transitions of instances, in their order. Each has a number that is never used again. Transitions stay
// after their instance is deregistered. The caller must respect the limits above.
//
// A value is immutable, as described at [IdempotencyRecords].
type History struct {
	Ring[codec.Transition]
	hash codec.Hash
}

// Hash returns the part of the state's hash. It is zero if there are no transitions.
func (h History) Hash() codec.Hash { return h.hash }

// Add adds a transition and sets its cause. Consecutive transitions with the same cause share its memory, because many
// leases can expire at once.
func (h History) Add(t *codec.Transition, cause codec.Cause) History {
	if last := h.newest(); last != nil && last.Cause.Equal(&cause) {
		t.Cause = last.Cause
	} else {
		own := cause // A pointer to the parameter would always allocate memory.
		t.Cause = &own
	}
	h.hash.AddAll(transitionHash(h.Next(), t))
	h.Ring = h.add(t)
	return h
}

// Remove removes the transition with the given number, which must exist.
func (h History) Remove(number uint64) History {
	h.hash.RemoveAll(transitionHash(number, h.At(number)))
	h.Ring = h.remove(number)
	return h
}

// SkipTo makes next the number of the next transition, unless it was used already.
func (h History) SkipTo(next uint64) History {
	h.next = max(h.next, next)
	return h
}

func transitionHash(number uint64, t *codec.Transition) codec.Hash {
	return itemHash("#transition\x00", number, t, codec.AppendTransition)
}

// itemHash returns the hash of an item with its number. The kind separates items of different types.
func itemHash[T any](kind string, number uint64, item *T, encode func([]byte, *T) []byte) (h codec.Hash) {
	b := append(make([]byte, 0, 512), kind...)
	b = binary.BigEndian.AppendUint64(b, number)
	h.AddBytes(encode(b, item))
	return h
}

// RestoreStaging holds the chunks of a backup that an operator is restoring. Chunks arrive through the Raft log, and the
// last step replaces the state. It also holds the result of the last restore, for operators who did not receive the
// response.
//
// A value is immutable: its methods return a changed copy. Do not modify the bytes of a chunk.
type RestoreStaging struct {
	id         string
	chunks     [][]byte
	size       int
	chunksHash codec.Hash
	last       RestoreResult
}

// RestoreResult is the result of a completed restore.
type RestoreResult struct {
	ID        string `json:"id"`
	Index     uint64 `json:"index"` // of the log entry that replaced the state
	Instances int    `json:"instances"`
	Services  int    `json:"services"`
}

// ID returns the ID of the restore that the chunks belong to. It is empty if there are no chunks.
func (s RestoreStaging) ID() string { return s.id }

// Chunks returns the chunks in their order.
func (s RestoreStaging) Chunks() [][]byte { return s.chunks }

// Size returns the number of bytes in all chunks.
func (s RestoreStaging) Size() int { return s.size }

// LastResult returns the result of the last completed restore, or the zero value.
func (s RestoreStaging) LastResult() RestoreResult { return s.last }

// Add adds a chunk. It discards the chunks of any other restore.
func (s RestoreStaging) Add(id string, chunk []byte) RestoreStaging {
	if id != s.id {
		s = s.Discard()
	}
	number := binary.AppendUvarint(nil, uint64(len(s.chunks)))
	s.id = id
	s.chunksHash.AddBytes([]byte("#chunk\x00"), []byte(id), []byte{0}, number, chunk)
	s.chunks = append(slices.Clip(s.chunks), chunk)
	s.size += len(chunk)
	return s
}

// Discard removes all chunks.
func (s RestoreStaging) Discard() RestoreStaging { return RestoreStaging{last: s.last} }

// Finish removes all chunks and sets the last result.
func (s RestoreStaging) Finish(r RestoreResult) RestoreStaging { return RestoreStaging{last: r} }

// Hash returns the part of the state's hash. It is zero if there was no restore.
func (s RestoreStaging) Hash() codec.Hash {
	h := s.chunksHash
	if r := s.last; r != (RestoreResult{}) {
		numbers := binary.BigEndian.AppendUint64(nil, r.Index)
		numbers = binary.BigEndian.AppendUint64(numbers, uint64(r.Instances))
		numbers = binary.BigEndian.AppendUint64(numbers, uint64(r.Services))
		h.AddBytes([]byte("#restored\x00"), numbers, []byte(r.ID))
	}
	return h
}
