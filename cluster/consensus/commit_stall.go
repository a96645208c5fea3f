package consensus

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/api/fault"
)

// maxCommitWait is how long a leader may commit nothing while entries wait, before the multiplier.
const maxCommitWait = 5 * time.Second

// commitProgress is what a leader needs to notice that it commits nothing.
type commitProgress struct {
	applying atomic.Bool                // the state machine is applying entries
	wait     atomic.Pointer[commitWait] // nil unless entries have waited at the last sample
}

// commitWait says since when entries have been waiting at one commit index.
type commitWait struct {
	term, commitIndex uint64
	since             time.Time
}

// sampleCommits notes whether entries wait for their commit. One goroutine calls it at intervals.
func (n *Node) sampleCommits() {
	if !n.IsLeader() || !n.entriesWait() {
		n.commits.wait.Store(nil)
	} else if n.currentCommitWait() == nil {
		n.commits.wait.Store(&commitWait{term: n.Term(), commitIndex: n.raft.CommitIndex(), since: time.Now()})
	}
}

// entriesWait reports whether an entry waits for the other voters, or for the disk of this leader.
// An entry that only waits for the state machine does not count: a large restore takes long on
// every node.
func (n *Node) entriesWait() bool {
	waitsForVoters := n.raft.LastIndex() > n.raft.CommitIndex()
	waitsForDisk := n.entries.busy() && !n.commits.applying.Load()
	return waitsForVoters || waitsForDisk
}

// currentCommitWait returns the wait of the last sample, or nil if it has ended.
func (n *Node) currentCommitWait() *commitWait {
	wait := n.commits.wait.Load()
	if wait == nil || !n.IsLeader() {
		return nil
	}
	if wait.term != n.Term() || wait.commitIndex != n.raft.CommitIndex() {
		return nil
	}
	return wait
}

// commitStallError returns a [fault.ErrTimeout] if this node is the leader, and has committed
// nothing for [maxCommitWait] while entries wait.
func (n *Node) commitStallError() error {
	limit := n.Scaled(maxCommitWait)
	if wait := n.currentCommitWait(); wait == nil || time.Since(wait.since) < limit {
		return nil
	}
	return fmt.Errorf("%w: leader %s has been waiting more than %s for a quorum to persist a write; "+
		"run 'muster doctor' to test the voters' network links and disks",
		fault.ErrTimeout, n.peers.Self().Name, limit)
}

// uncommittedBytes returns the size of the entries that wait for the other voters, up to a limit.
func (n *Node) uncommittedBytes(limit int) (size int) {
	for index := n.raft.CommitIndex() + 1; size < limit; index++ {
		var entry raft.Log
		if n.storage.Log().GetLog(index, &entry) != nil {
			break // the end of the log
		}
		size += len(entry.Data)
	}
	return min(size, limit)
}
