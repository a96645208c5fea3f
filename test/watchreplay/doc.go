// Package watchreplay tests the guarantee that watches provide: a client that applies events in
// order ends up with the registry's state as of the log index in each event ID. The test replays
// random schedules of writes, lagging and restarting nodes, snapshots, backup restores, and
// watchers that are interrupted and resume on other nodes.
package watchreplay
