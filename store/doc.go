// Package store holds a node's replicated state. A [State] consists of a fixed list of tables. The
// code for hashing, snapshots, backups, restores and checkpoints iterates over that list. To add a
// table, implement [Loadable] and add the new type to the list in tables.go.
//
// This package and the following subpackages perform no file I/O:
//
//   - store/table: the abstractions common to all tables
//   - store/catalog: the tables of instances, services, policies and maintenance records
//   - store/history: the table of past events
//
// On-disk storage is handled by separate packages:
//
//   - store/checkpoint: a recent copy of the state
//   - store/raftlog: the Raft log, the term and vote, and Raft snapshots
//   - store/datadir: locking the data directory and quarantining corrupted files
//   - store/diskspace: monitoring free disk space
//   - store/boltfile: protection against corrupted bbolt files
//
// This package is part of the Muster server. It is not a stable API.
package store
