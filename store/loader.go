package store

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/musterhq/muster/store/catalog"
)

// Header is what snapshots and checkpoints store of a state besides its records.
type Header struct {
	ClusterID string `json:"cluster_id"`
	Index     uint64 `json:"index"`
	Term      uint64 `json:"term"`
	StateHash string `json:"state_hash"`
	Instances int    `json:"instances"`
	Commands  int    `json:"commands"`
}

// Header returns the header of the state.
func (s State) Header() Header {
	return Header{s.ClusterID, s.Index, s.Term, s.Hash().String(), s.Registry.Len(), s.Commands}
}

// Loader checks records and builds a state from them. It must not be used concurrently, or after an error.
type Loader struct {
	Registry *catalog.Loader

	state State
	table int    // the position of the table of the last record
	key   []byte // of the last record
}

// Loader returns a loader for another state with the same tables.
func (s State) Loader() *Loader { return &Loader{Registry: catalog.NewLoader(), state: s.empty()} }

// Add adds a record. The records must be sorted by table and key. An unknown kind is an error: a node that skipped the record
// would have another state than the others.
func (l *Loader) Add(kind byte, key, value []byte) error {
	tables := l.state.tables
	n := slices.IndexFunc(tables, func(t Table) bool { return t.Kind == kind })
	switch {
	case n < 0:
		return fmt.Errorf("a record has the unknown kind %q", kind)
	case n < l.table, n == l.table && bytes.Compare(key, l.key) <= 0:
		return fmt.Errorf("record %q of table %s comes after %q of table %s", key, tables[n].Name, l.key, tables[l.table].Name)
	}
	l.table, l.key = n, append(l.key[:0], key...)
	if err := tables[n].load(l, key, value); err != nil {
		return fmt.Errorf("table %s: %w", tables[n].Name, err)
	}
	return nil
}

// Finish returns the state. It returns an error if the records are not those that the header describes.
func (l *Loader) Finish(h Header) (s State, err error) {
	s = l.state
	s.ClusterID, s.Index, s.Term, s.Commands = h.ClusterID, h.Index, h.Term, h.Commands
	if s.Registry, err = l.Registry.Finish(h.Index, h.Instances); err != nil {
		return State{}, err
	}
	hash := s.Hash()
	hash.AddAll(l.Registry.VisitedHash())
	if hash.String() != h.StateHash {
		return State{}, errors.New("the state hash in the header does not match the content")
	}
	return s, nil
}
