// Package fsm is the replicated state machine: it applies the Raft log to the registry's state, on every node with the
// same result.
//
//   - command.go: what a log entry contains, the list of commands, and their result
//   - write.go, policies.go, restore.go, tokens.go: the commands
//   - capacity.go: what the leader refuses if the registry is full
//   - machine.go: how entries are applied and published
//   - idempotency.go, history.go: what the state remembers of past writes
//   - state_hash.go: the hashes with which nodes compare their states
//   - snapshot.go, checkpoint.go: how the state gets to disk, to other nodes and into a backup
//
// To apply an entry, the machine uses no clock, no random numbers and no map order. Whatever is not determined by the
// state stands in the entry. The package does not use the network; package cluster commits the entries.
//
// This package is part of the Muster server. It is not a stable API.
package fsm
