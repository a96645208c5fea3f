// Package watchreplay tests the guarantee of watches: a client that applies the events in order has the state of the
// log at the index of each event ID. The test replays random schedules of writes, lagging and restarting nodes,
// snapshots, restored backups, and watchers that are interrupted and continue on other nodes.
package watchreplay
