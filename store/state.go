package store

import (
	"fmt"
	"iter"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/history"
	"github.com/musterhq/muster/store/table"
)

// maxTables is the room for tables in a [State]. With an array, a copy of a state is independent of the original.
const maxTables = 12

// State is the replicated state after an entry of the Raft log. It is the same on all nodes. All that it points to is
// immutable, so a copy can be changed while other goroutines read the original. Create it with [NewState].
type State struct {
	ClusterID string
	Index     uint64 // of the last log entry that the state includes
	Term      uint64 // of this entry
	Commands  int    // the highest version of the commands that led to this state

	// Registry holds the tables of instances, services and maintenances, which one transaction changes together.
	Registry *catalog.State

	tables   []Table
	contents [maxTables]table.Content // of the other tables, by their position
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
			t, content := &s.tables[n], s.contents[n]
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
