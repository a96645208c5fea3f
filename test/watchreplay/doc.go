// Package watchreplay tests that a client can reconstruct the registry's state from a watch. The ID
// of each watch event contains a log index. The client applies the events in order. After each
// event, the client's state must match the registry's state at that event's index.
//
// The test replays random schedules that mix writes, node lag, restarts, snapshots and restores
// from backup. It also interrupts watchers and resumes them on other nodes.
package watchreplay
