package raftlog

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// readAheadBytes is how much Raft may read from the log before it waits for the state machine.
const readAheadBytes = 1 << 20

// pacedLog keeps Raft from reading the log faster than the state machine applies it. After a start,
// or while a follower catches up, Raft would queue up to 128 batches of any size in memory.
//
// The wait always ends, because the state machine empties the queue without help from the
// goroutines that read the log.
type pacedLog struct {
	raft.LogStore
	raft atomic.Pointer[raft.Raft] // nil while Raft starts
	read atomic.Int64              // bytes since the last wait
}

// GetLog implements [raft.LogStore].
func (l *pacedLog) GetLog(index uint64, entry *raft.Log) error {
	if r := l.raft.Load(); r != nil && l.read.Load() >= readAheadBytes {
		// Only the statistics of Raft tell how many batches wait for the state machine.
		for r.State() != raft.Shutdown && r.Stats()["fsm_pending"] != "0" {
			time.Sleep(time.Millisecond)
		}
		l.read.Store(0)
	}
	err := l.LogStore.GetLog(index, entry)
	l.read.Add(int64(len(entry.Data)))
	return err
}
