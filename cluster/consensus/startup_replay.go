package consensus

import (
	"errors"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/cluster/consensus/workaround"
)

// recoverState prepares the storage and the state machine for the start of Raft. It reports whether
// the state machine includes the newest snapshot. Otherwise Raft must restore that snapshot.
//
// The state machine has loaded its checkpoint, which is often a little older than the snapshot.
// Raft replays only the entries after the snapshot, so it would have to restore the snapshot, which
// loads the whole state a second time. It costs much less to apply the entries between the
// checkpoint and the snapshot.
func recoverState(storage Storage, machine StateMachine) (skipSnapshot bool, err error) {
	// This step must come first. Only after it are the entries up to the snapshot known to be
	// committed.
	if err := workaround.DeleteReplacedLog(storage.Log(), storage.Snapshots()); err != nil {
		return false, err
	}

	applied := machine.Applied()
	skipSnapshot, err = storage.Recover(applied)
	if skipSnapshot || err != nil {
		return skipSnapshot, err
	}
	if applied == 0 {
		// The state machine has loaded nothing yet, so restoring the snapshot repeats no work.
		return skipSnapshot, nil
	}

	snapshot, _ := storage.NewestSnapshot()
	return replay(storage.Log(), machine, applied+1, snapshot)
}

// replay applies the entries from first to last.
// If one is missing, it applies none and returns false.
func replay(log raft.LogStore, machine StateMachine, first, last uint64) (ok bool, err error) {
	for index := first; index <= last; index++ {
		if errors.Is(log.GetLog(index, new(raft.Log)), raft.ErrLogNotFound) {
			return false, nil
		}
	}
	for index := first; index <= last; index++ {
		entry := new(raft.Log)
		if err := log.GetLog(index, entry); err != nil {
			return false, err
		}
		if entry.Type == raft.LogCommand {
			machine.ApplyBatch([]*raft.Log{entry})
		}
	}
	return true, nil
}
