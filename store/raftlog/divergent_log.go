package raftlog

import (
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"
)

// maxRepeatedInstalls is how often a leader may send the same snapshot in a row before this node gives up.
const maxRepeatedInstalls = 5

// restoreChecker checks the snapshots that the state machine restores.
type restoreChecker struct {
	raft.BatchingFSM
	store *Store
}

// Restore ends the node if the state machine can't restore a snapshot. Otherwise Raft would try an older snapshot, or
// continue as if the newest one had been applied.
func (c restoreChecker) Restore(content io.ReadCloser) error {
	if err := c.BatchingFSM.Restore(content); err != nil {
		return c.store.fatal.set(err)
	}
	c.store.checkInstall(c.store.snapshots.opened.Load())
	return nil
}

type install struct{ snapshot, last uint64 }

// checkInstall ends the node if Raft can't continue after a snapshot. hashicorp/raft leaves the log as it is. If the log has
// uncommitted entries that contradict the snapshot, Raft rejects the next entries, and the leader sends the same snapshot
// again, forever. Only [Store.Recover] solves this.
func (s *Store) checkInstall(snapshot *raft.SnapshotMeta) {
	log, err := s.extent()
	if err != nil || log.Last < snapshot.Index {
		return
	}
	var entry raft.Log
	switch err := s.log.GetLog(snapshot.Index, &entry); {
	case err == nil && entry.Term != snapshot.Term:
		_ = s.fatal.set(fmt.Errorf("%w: entry %d has term %d in the log and term %d in the snapshot; "+
			"this process ends, and the next start deletes these entries",
			ErrLogDivergent, snapshot.Index, entry.Term, snapshot.Term))
	case errors.Is(err, raft.ErrLogNotFound):
		s.checkRepeatedInstall(install{snapshot.Index, log.Last})
	}
}

// checkRepeatedInstall handles a snapshot that ends before the first entry of the log. Whether the log contradicts such a
// snapshot only shows when the leader sends it again and again.
func (s *Store) checkRepeatedInstall(i install) {
	if s.lastInstall != i {
		s.lastInstall, s.installCount = i, 0
	}
	if s.installCount++; s.installCount == maxRepeatedInstalls {
		_ = s.fatal.set(refuse(ErrCorrupt,
			"the log up to %d does not fit the snapshot that ends at %d, which the leader has sent %d times",
			i.last, i.snapshot, s.installCount))
	}
}

// dropDivergentLog deletes the log if its entry at the end of the snapshot has another term. Such entries were never
// committed. hashicorp/raft does not delete them when it installs a snapshot, and then rejects all later entries.
func (s *Store) dropDivergentLog(snapshot *raft.SnapshotMeta) error {
	var entry raft.Log
	err := s.log.GetLog(snapshot.Index, &entry)
	if errors.Is(err, raft.ErrLogNotFound) || err == nil && entry.Term == snapshot.Term {
		return nil
	}
	if err != nil {
		return err
	}
	log, err := s.extent()
	if err != nil {
		return err
	}
	s.config.Logger.Warn("deleting uncommitted entries of the Raft log that contradict the snapshot from the leader",
		"snapshot", snapshot.Index, "first", log.First, "last", log.Last)
	return s.log.DeleteRange(log.First, log.Last)
}
