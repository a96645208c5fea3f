package consensus

import (
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/api/fault"
)

// Raft promises that a leader has every entry that any node has applied. That promise fails if a
// majority starts from old copies of its disks (etcd 13509), and Raft does not notice it.
//
// A node notices it when the leader names an entry that contradicts what the node has applied, or
// confirms a commit index below it. The node then takes no more part in Raft until it restarts, so
// it keeps the writes that the others have lost. Only an operator can decide which side counts.
//
// Indexes and terms do not show all cases. If the other side has passed this node's index in a term
// with the same number, only the comparison of the state hashes finds the difference. If it has
// compacted its log past that index, its snapshot can replace this node's state unnoticed.

// Diverged returns a [fault.ErrNotReady] if this node has applied an entry that its leader lacks.
// The error says what to do. It stays until the process ends.
func (n *Node) Diverged() error {
	if err := n.diverged.Load(); err != nil {
		return *err
	}
	return nil
}

// markDiverged records that the leader lacks the entry at an applied index, and returns
// [Node.Diverged].
func (n *Node) markDiverged(applied uint64) error {
	err := fmt.Errorf("%w: this node has writes that the leader does not have (applied index %d). "+
		"Voters were probably rolled back to old disk snapshots. "+
		"To recover: (1) back up each node's local state (see 'muster help snapshot save'); "+
		"(2) on each node that was not rolled back, empty the data directory and restart the node; "+
		"(3) restart any other node that reports this error; "+
		"(4) load the backup that you want to keep with 'muster snapshot restore'", fault.ErrNotReady, applied)
	if n.diverged.CompareAndSwap(nil, &err) {
		n.log.Error("local Raft log has diverged from the leader", "error", err)
	}
	return n.Diverged()
}

// logPosition names an entry of the log.
type logPosition struct{ index, term uint64 }

// checkRaftRequest returns an error if Raft must not see a request, because this node has diverged.
func (n *Node) checkRaftRequest(request any) error {
	if err := n.Diverged(); err != nil {
		return err
	}
	switch r := request.(type) {
	case *raft.InstallSnapshotRequest:
		return n.checkLeaderEntry(r.Term, logPosition{index: r.LastLogIndex, term: r.LastLogTerm})
	case *raft.AppendEntriesRequest:
		for _, entry := range r.Entries {
			if err := n.checkLeaderEntry(r.Term, logPosition{index: entry.Index, term: entry.Term}); err != nil {
				return err
			}
		}
		if r.PrevLogEntry > 0 {
			return n.checkLeaderEntry(r.Term, logPosition{index: r.PrevLogEntry, term: r.PrevLogTerm})
		}
	}
	return nil
}

// checkLeaderEntry marks this node as diverged if the leader of a term has an entry that
// contradicts what this node has applied.
func (n *Node) checkLeaderEntry(leaderTerm uint64, theirs logPosition) error {
	// Read the applied entry before the term. Then it was committed in this term or an earlier one.
	index, term := n.config.Machine.LastApplied()
	if leaderTerm < n.Term() {
		return nil // A former leader may lack committed entries. Raft refuses its request.
	}
	if contradicts(n.storage.Log(), logPosition{index: index, term: term}, theirs) {
		return n.markDiverged(index)
	}
	return nil
}

// contradicts reports whether a log that has the entry theirs can't have the last applied entry of
// this node's log.
func contradicts(log raft.LogStore, applied, theirs logPosition) bool {
	if theirs.index == applied.index {
		return theirs.term != applied.term
	}

	// Terms never fall within one log.
	if theirs.index > applied.index {
		return theirs.term < applied.term
	}
	var own raft.Log
	if log.GetLog(theirs.index, &own) != nil { // A snapshot has replaced the entry.
		return theirs.term > applied.term
	}
	return theirs.term != own.Term
}
