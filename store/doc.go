// Package store holds the replicated state of a node: a [State] is a fixed list of tables. Hashes,
// snapshots, backups, restores and checkpoints are loops over that list. To add a table, write a
// type that implements [Loadable], and add a line to the list in tables.go.
//
// This package and the following ones use no files:
//
//   - store/table: what all tables have in common
//   - store/catalog: the tables of instances, services, policies and maintenances
//   - store/history: the table of transitions
//
// The files of a node have packages of their own:
//
//   - store/checkpoint: a recent state
//   - store/raftlog: the Raft log, the term and vote, and the Raft snapshots
//   - store/datadir: the lock on the data directory, and the quarantine for corrupted files
//   - store/diskspace: the free space on the disk
//   - store/boltfile: protection against corrupted bbolt files
//
// This package is part of the Muster server. It is not a stable API.
package store
