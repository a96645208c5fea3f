package store

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/history"
	"github.com/musterhq/muster/store/table"
)

// maxTables limits the number of tables. A [State] holds their contents in an array instead of a
// slice, so that a copy of a state is independent of the original.
const maxTables = 12

// State is the replicated state after an entry of the Raft log. It is the same on all nodes. All
// that it points to is immutable, so a copy can be changed while other goroutines read the
// original. Create it with [NewState].
type State struct {
	ClusterID string
	Index     uint64 // of the last log entry that the state includes
	Term      uint64 // of this entry
	Commands  int    // the highest version of the commands that led to this state

	// Registry holds the tables of instances, services, maintenances, policies and hosts in
	// maintenance, which one transaction changes together.
	Registry *catalog.State

	tables   []Table
	contents [maxTables]table.Content // of the tables outside Registry, by their position in tables
}

// NewState returns an empty state. Tests can add tables to the fixed list.
func NewState(more ...Table) State { return State{tables: append(tables(), more...)}.empty() }

// empty returns an empty state with the same tables.
func (s State) empty() State {
	empty := State{Registry: catalog.NewState(), tables: s.tables}
	for n, t := range s.tables {
		empty.contents[n] = t.empty
	}
	return empty
}

// Get returns the content of the table that [NewTable] has made for T.
func Get[T Loadable[T]](s *State) T { return s.contents[position[T](s)].(T) }

// Set replaces the content of the table that [NewTable] has made for T.
func Set[T Loadable[T]](s *State, content T) { s.contents[position[T](s)] = content }

func position[T table.Content](s *State) int {
	for n := range s.tables {
		if _, ok := s.contents[n].(T); ok {
			return n
		}
	}
	panic(fmt.Sprintf("store: %T is not in the list of tables", *new(T)))
}

// History returns the transitions of all instances.
func (s State) History() history.History { return Get[history.History](&s) }

// Tables yields all tables with their contents, in the order in which a [Loader] needs them.
func (s *State) Tables() iter.Seq2[*Table, table.Content] {
	return func(yield func(*Table, table.Content) bool) {
		for n := range s.tables {
			t := &s.tables[n]
			content := s.contents[n]
			if t.inRegistry != nil {
				content = t.inRegistry(s.Registry)
			}
			if !yield(t, content) {
				return
			}
		}
	}
}

// Hash returns the hash of all tables.
func (s State) Hash() (h codec.Hash) {
	for _, content := range s.Tables() {
		h.AddAll(content.Hash())
	}
	return h
}

// Backup returns the state without the content of the tables that backups do not contain.
func (s State) Backup() State {
	for n, t := range s.tables {
		if !t.InBackup {
			s.contents[n] = t.empty
		}
	}
	return s
}

// Restored returns the state after the restore of a backup with the same tables.
func (s State) Restored(backup State) State {
	s.Registry = backup.Registry
	for n, t := range s.tables {
		switch t.OnRestore {
		case Replace:
			s.contents[n] = backup.contents[n]
		case Clear:
			s.contents[n] = t.empty
		case Keep:
		}
	}
	return s
}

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
	return Header{
		ClusterID: s.ClusterID,
		Index:     s.Index,
		Term:      s.Term,
		StateHash: s.Hash().String(),
		Instances: s.Registry.Len(),
		Commands:  s.Commands,
	}
}

// RecordLoader is a [Loader], or a wrapper of one that converts the records of an earlier format.
type RecordLoader interface {
	Add(kind byte, key, value []byte) error
	Finish(Header) (State, error)
}

// Loader checks records and builds a state from them.
// It must not be used concurrently, or after an error.
type Loader struct {
	Registry *catalog.Loader

	state State
	table int    // the position of the table of the last record
	key   []byte // of the last record
}

// Loader returns a loader for another state with the same tables.
func (s State) Loader() *Loader { return &Loader{Registry: catalog.NewLoader(), state: s.empty()} }

// Add adds a record. The records must be sorted by table and key. An unknown kind is an error: a
// node that skipped the record would have another state than the others.
func (l *Loader) Add(kind byte, key, value []byte) error {
	tables := l.state.tables
	n := slices.IndexFunc(tables, func(t Table) bool { return t.Kind == kind })
	if n < 0 {
		return fmt.Errorf("unknown record kind %q", kind)
	}

	inOrder := n > l.table || (n == l.table && bytes.Compare(key, l.key) > 0)
	if !inOrder {
		return fmt.Errorf("records are out of order: %q in table %q follows %q in table %q",
			key, tables[n].Name, l.key, tables[l.table].Name)
	}
	l.table = n
	l.key = append(l.key[:0], key...)

	if err := tables[n].load(l, key, value); err != nil {
		return fmt.Errorf("table %q: %w", tables[n].Name, err)
	}
	return nil
}

// Finish returns the state. It returns an error if the records do not match the header.
func (l *Loader) Finish(h Header) (s State, err error) {
	s = l.state
	s.ClusterID = h.ClusterID
	s.Index = h.Index
	s.Term = h.Term
	s.Commands = h.Commands
	s.Registry, err = l.Registry.Finish(h.Index, h.Instances)
	if err != nil {
		return State{}, err
	}

	hash := s.Hash()
	hash.AddAll(l.Registry.VisitedHash())
	if hash.String() != h.StateHash {
		return State{}, errors.New("state hash in the header does not match the content")
	}
	return s, nil
}
