// Package watchreplay tests the guarantee that watches provide: if a client applies events in
// order, then after each event its state matches the registry's state at the log index in that
// event's ID.
//
// The test replays random schedules that mix writes, node lag, restarts, snapshots and restores
// from backup. It also interrupts watchers and resumes them on other nodes.
package watchreplay
