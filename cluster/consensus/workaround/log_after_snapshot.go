package workaround

import (
	"errors"
	"io"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// Machine is a state machine that keeps the log and the snapshots of Raft consistent with a
// snapshot from the leader.
type Machine struct {
	raft.BatchingFSM

	log       raft.LogStore
	snapshots raft.SnapshotStore
	restores  atomic.Uint64
}

// NewMachine wraps a state machine for [raft.NewRaft]. The stores must be those that Raft uses.
func NewMachine(machine raft.BatchingFSM, log raft.LogStore, snapshots raft.SnapshotStore) *Machine {
	return &Machine{BatchingFSM: machine, log: log, snapshots: snapshots}
}

// Restore implements [raft.FSM]. Raft's main loop waits for it, so this node can't become the leader
// while it has the new state and the old log.
func (m *Machine) Restore(content io.ReadCloser) error {
	m.restores.Add(1)
	if err := m.BatchingFSM.Restore(content); err != nil {
		return err
	}
	first, end, _, err := findReplaced(m.log, m.snapshots)
	if err != nil || end == 0 {
		return err
	}
	// Entries after the snapshot must stay, because Raft has their last index in memory. If they
	// contradict the snapshot, this node can't win an election, and the next entry from the leader
	// replaces them.
	return m.log.DeleteRange(first, end)
}

// DeleteReplacedLog deletes the entries that a snapshot from the leader has replaced. Call it
// before Raft starts, because the last process may have exited before [Machine.Restore] had
// finished, or before the next entry had arrived.
func DeleteReplacedLog(log raft.LogStore, snapshots raft.SnapshotStore) error {
	first, end, contradicts, err := findReplaced(log, snapshots)
	if contradicts {
		end, err = log.LastIndex()
	}
	if err != nil || end == 0 {
		return err
	}
	return log.DeleteRange(first, end)
}

// findReplaced returns the range from the start of the log to the end of the newest snapshot, if
// the log lacks the last entry of that snapshot or contradicts it. Otherwise end is 0. A log that
// begins right after the snapshot can contradict it too.
//
// Raft keeps these entries, although they may never have been committed (hashicorp/raft 697). As
// the leader, this node would send them to a follower, which would apply them.
func findReplaced(log raft.LogStore, snapshots raft.SnapshotStore) (first, end uint64, contradicts bool, err error) {
	all, err := snapshots.List()
	if err != nil || len(all) == 0 {
		return 0, 0, false, err
	}
	snapshot := all[0]

	first, err = log.FirstIndex()
	if err != nil {
		return 0, 0, false, err
	}
	emptyLog := first == 0
	gapAfterSnapshot := first > snapshot.Index+1
	if emptyLog || gapAfterSnapshot {
		return 0, 0, false, nil
	}

	var entry raft.Log
	if first > snapshot.Index {
		// The log begins right after the snapshot. Terms never fall within one log, so a lower term
		// is a contradiction.
		err := log.GetLog(first, &entry)
		return first, 0, err == nil && entry.Term < snapshot.Term, err
	}

	err = log.GetLog(snapshot.Index, &entry)
	switch {
	case errors.Is(err, raft.ErrLogNotFound):
		return first, snapshot.Index, false, nil
	case err == nil && entry.Term != snapshot.Term:
		return first, snapshot.Index, true, nil
	default:
		return 0, 0, false, err
	}
}

// Snapshot implements [raft.FSM].
func (m *Machine) Snapshot() (raft.FSMSnapshot, error) {
	snapshot, err := m.BatchingFSM.Snapshot()
	if err != nil {
		return nil, err
	}
	return ownSnapshot{FSMSnapshot: snapshot, machine: m, restores: m.restores.Load()}, nil
}

// errSnapshotOutdated is the error of a node's own snapshot if one from the leader has arrived in
// the meantime.
var errSnapshotOutdated = errors.New("superseded by a newer snapshot from the leader")

// ownSnapshot is a snapshot that this node takes itself. It fails if a snapshot from the leader
// replaces the state while it is being written. Otherwise Raft would take it for the newest
// snapshot (hashicorp/raft 248). As the leader, this node would then send a snapshot again and
// again instead of the entries after it. The outdated snapshot stays on the disk, like any older
// one.
type ownSnapshot struct {
	raft.FSMSnapshot

	machine  *Machine
	restores uint64 // the value of Machine.restores when the snapshot was taken
}

// Persist implements [raft.FSMSnapshot].
func (s ownSnapshot) Persist(sink raft.SnapshotSink) error {
	err := s.FSMSnapshot.Persist(sink)
	if err == nil && s.machine.restores.Load() != s.restores {
		return errSnapshotOutdated
	}
	return err
}
