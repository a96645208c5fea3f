// Package watchreplay tests that a client can reconstruct the registry's state by applying watch
// events in order. After each event, the client's state must match the registry's state at the log
// index given in the event's ID.
//
// The test runs random sequences of writes, replication delays, restarts, snapshots and restores
// from backup. It also interrupts watches and resumes them on other nodes.
package watchreplay
