// Package fsm is the replicated state machine: it applies the Raft log to the registry's state, on
// every node with the same result.
//
//   - command.go: the list of commands, their versions and their result
//   - log_entry.go: how commands are encoded in an entry of the log
//   - write_command.go, policy_command.go, rollout_commands.go, host_maintenance_command.go,
//     token_commands.go: the commands
//   - rollout_transitions.go: how rollouts start and end
//   - split_rules.go: which changes of the shares are refused
//   - full_registry.go: what the leader refuses if the registry is full
//   - machine.go: how entries are applied and published
//   - idempotent_retries.go, history_adapter.go: what the state remembers of past writes
//   - recent_hashes.go: the hashes with which nodes compare their states
//   - snapshot.go, backup.go: how the state gets to other nodes and into a backup
//   - checkpoint_schedule.go: when the state is saved to disk
//   - restore_chunk_sender.go: how a backup is sent through the log
//   - restore_chunk_receiver.go: how each node stages the backup
//   - what_restore_keeps.go: what a restore replaces, and what it keeps
//   - restore_grace_period.go: how long leases do not expire after a restore
//
// To apply an entry, the machine uses no clock, no random numbers and no map order. The entry
// contains every input that the state does not determine, such as the time. The package does not
// use the network; package cluster commits the entries.
//
// This package is part of the Muster server. It is not a stable API.
package fsm
