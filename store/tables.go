package store

import (
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/history"
	"github.com/musterhq/muster/store/table"
)

// tables lists all tables of the state. The kinds, the names and the order are stored, so they must
// not change. Snapshots use the kinds 'H' and 'T' themselves, and checkpoints the name "meta".
func tables() []Table {
	return []Table{
		registryTable('I', "instances", catalog.InstanceTable, (*catalog.Loader).AddInstance),
		registryTable('S', "services", catalog.ServiceTable, (*catalog.Loader).AddService),
		registryTable('M', "maintenances", catalog.MaintenanceTable, (*catalog.Loader).AddMaintenance),
		// A restore undoes the writes, so their results are cleared.
		NewTable[IdempotencyRecords](Schema{Kind: 'K', Name: "idempotency", OnRestore: Clear}),
		NewTable[history.History](Schema{Kind: 'X', Name: "history", OnRestore: Keep}),
		NewTable[RestoreStaging](Schema{Kind: 'C', Name: "restore", OnRestore: Clear}),
		// An operator may choose to restore the tokens of the backup instead; see fsm.TokenChoice.
		NewTable[Tokens](Schema{Kind: 'A', Name: "tokens", InBackup: true, OnRestore: Keep}),
		registryTable('P', "policies", catalog.PolicyTable, (*catalog.Loader).AddPolicy),
		registryTable('O', "host_maintenances", catalog.HostMaintenanceTable, (*catalog.Loader).AddHostMaintenance),
	}
}

// Schema is what a table declares about itself.
type Schema struct {
	Kind      byte   // of its records in a snapshot
	Name      string // of its bucket in a checkpoint
	InBackup  bool
	OnRestore RestorePolicy
}

// RestorePolicy says what the restore of a backup does to a table.
type RestorePolicy int

// The policies.
const (
	Keep    RestorePolicy = iota
	Replace               // with the table in the backup
	Clear
)

// Table is one kind of replicated state. Its content is in a [State].
type Table struct {
	Schema
	load func(l *Loader, key, value []byte) error

	// A table in [State.Registry] has inRegistry, which returns its content.
	// Any other table has its empty content.
	empty      table.Content
	inRegistry func(*catalog.State) table.Content
}

// Loadable is the content of a table that can be built from its records. The zero T is empty.
type Loadable[T any] interface {
	table.Content

	// Load checks a record and returns the content with it. Records come in the order of their
	// keys, but may have any bytes. Load must limit the size of the table, and must keep no part of
	// key and value.
	Load(key, value []byte) (T, error)
}

// NewTable returns a table whose content has the type T.
// No other table may have this type; see [Get] and [Set].
func NewTable[T Loadable[T]](schema Schema) Table {
	load := func(l *Loader, key, value []byte) error {
		content, err := Get[T](&l.state).Load(key, value)
		Set(&l.state, content)
		return err
	}
	return Table{Schema: schema, empty: *new(T), load: load}
}

// registryTable returns a table whose content is a part of [State.Registry].
func registryTable(
	kind byte,
	name string,
	content func(*catalog.State) table.Content,
	add func(l *catalog.Loader, key, value []byte) error,
) Table {
	return Table{
		Kind:       kind,
		Name:       name,
		InBackup:   true,
		OnRestore:  Replace,
		inRegistry: content,
		load:       func(l *Loader, key, value []byte) error { return add(l.Registry, key, value) },
	}
}
