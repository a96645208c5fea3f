package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/store/boltfile"
	"github.com/musterhq/muster/store/codec"
)

// The keys under which hashicorp/raft stores its term and vote.
const (
	currentTermKey   = "CurrentTerm"
	voteTermKey      = "LastVoteTerm"
	voteCandidateKey = "LastVoteCand"
)

// uint64Bytes is the size of a value of [stableStore.SetUint64].
const uint64Bytes = 8

// stableKey is the only key that stableStore uses in bbolt.
var stableKey = []byte("muster")

// errNotFound has the message by which hashicorp/raft recognizes a missing value.
var errNotFound = errors.New("not found")

// stableRecord is what a stableStore writes.
type stableRecord struct {
	Format int               `json:"format"`
	RaftID string            `json:"raft_id"`
	Values map[string][]byte `json:"values,omitempty"`
	Closed *extent           `json:"closed,omitempty"` // the log when it was closed; nil while it is open
}

// stableStore stores the current term and vote of the node, as one record that exists from the
// start. If each value had a record of its own, a lost record would look like a vote that was never
// given, and the node could vote twice in a term.
//
// For the same reason, it writes the term and the candidate of a vote atomically. hashicorp/raft
// writes them one after the other. A crash in between would combine the new term with the candidate
// of an earlier vote. This candidate would then get the vote even if its log lacks committed
// entries.
type stableStore struct {
	path   string
	bolt   raft.StableStore
	fatal  *fatalError
	writer *fileWriter

	mu       sync.Mutex
	record   stableRecord
	voteTerm []byte // the term of the next vote, until the candidate is known
}

// load reads the record. It returns false if there is none.
func (s *stableStore) load() (found bool, err error) {
	var b []byte
	err = boltfile.WithRecover(func() (err error) {
		b, err = s.bolt.Get(stableKey)
		return err
	})
	if err != nil && err.Error() == errNotFound.Error() {
		return false, nil
	}
	if err == nil {
		err = codec.DecodeJSON(b, &s.record)
	}
	switch {
	case err != nil:
		return false, refuse(errCorrupt, "cannot read the current term and vote from Raft log %s: %s", s.path, err)
	case s.record.Format > fileFormat:
		return false, refuseNewerFormat(s.path, s.record.Format)
	}
	return true, nil
}

// update changes the record in memory and on disk.
func (s *stableStore) update(change func(*stableRecord)) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.fatal.get(); err != nil {
		return err
	}
	next := s.record
	next.Values = maps.Clone(next.Values)
	if next.Values == nil {
		next.Values = map[string][]byte{}
	}
	change(&next)
	b, err := codec.EncodeJSON(next)
	if err == nil {
		err = s.writer.write(0, func() error { return s.bolt.Set(stableKey, b) })
	}
	if err != nil {
		return s.fatal.set(fmt.Errorf("write term and vote to %s: %w", s.path, err))
	}
	s.record = next
	return nil
}

// Set implements [raft.StableStore].
func (s *stableStore) Set(key, value []byte) error {
	if string(key) != voteCandidateKey {
		return s.update(func(r *stableRecord) { r.Values[string(key)] = value })
	}
	if s.voteTerm == nil { // A new version of hashicorp/raft may change the order.
		return s.fatal.set(errors.New("unexpected write order: hashicorp/raft wrote LastVoteCand " +
			"before LastVoteTerm"))
	}
	return s.update(func(r *stableRecord) {
		r.Values[voteTermKey] = s.voteTerm
		r.Values[voteCandidateKey] = value
		s.voteTerm = nil
	})
}

// SetUint64 implements [raft.StableStore].
func (s *stableStore) SetUint64(key []byte, value uint64) error {
	b := binary.BigEndian.AppendUint64(nil, value)
	if string(key) == voteTermKey {
		s.voteTerm = b // Set writes it with the candidate. Raft calls both methods from one goroutine.
		return nil
	}
	return s.Set(key, b)
}

// Get implements [raft.StableStore].
func (s *stableStore) Get(key []byte) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	value, ok := s.record.Values[string(key)]
	if !ok {
		return nil, errNotFound
	}
	return value, nil
}

// GetUint64 implements [raft.StableStore].
func (s *stableStore) GetUint64(key []byte) (uint64, error) {
	value, err := s.Get(key)
	if err != nil {
		return 0, err
	}
	if len(value) != uint64Bytes {
		return 0, fmt.Errorf("value of %q is %d bytes long, expected 8", key, len(value))
	}
	return binary.BigEndian.Uint64(value), nil
}
