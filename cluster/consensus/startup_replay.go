package consensus

import (
	"errors"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/cluster/consensus/workaround"
)

// recoverState prepares the storage and the state machine for the start of Raft. It reports whether the state machine
// includes the newest snapshot. Otherwise Raft must restore that snapshot.
//
// The state machine has loaded its checkpoint, which is often a little older than the snapshot. Raft replays only the
// entries after the snapshot, so it would load the whole state a second time. The entries in between cost much less.
func recoverState(storage Storage, machine StateMachine) (skipSnapshot bool, err error) {
	// This comes first. Afterwards, the entries up to the snapshot are known to be committed.
	if err := workaround.DeleteReplacedLog(storage.Log(), storage.Snapshots()); err != nil {
		return false, err
	}
	applied := machine.Applied()
	if skipSnapshot, err = storage.Recover(applied); skipSnapshot || err != nil || applied == 0 { // At 0, nothing was loaded yet.
		return skipSnapshot, err
	}
	snapshot, _ := storage.NewestSnapshot()
	return replay(storage.Log(), machine, applied+1, snapshot)
}

// replay applies the entries from first to last. If one is missing, it applies none and returns false.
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
