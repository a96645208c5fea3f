package workaround

import (
	"slices"

	"github.com/hashicorp/raft"
)

// limitCommitIndex keeps a follower from applying entries after the last one of a request. Such
// entries may be from an earlier leader, and never be committed.
//
// Figure 2 of the Raft paper limits the commit index to the last entry of the request.
// hashicorp/raft limits it to the last entry of the follower's log.
func limitCommitIndex(request *raft.AppendEntriesRequest) {
	request.LeaderCommitIndex = min(request.LeaderCommitIndex, request.PrevLogEntry+uint64(len(request.Entries)))
}

// skipCommitted removes from a request what it says about the entries up to a committed index.
// Committed entries are the same on all nodes, so they need no comparison.
//
// Raft compares these entries with its log, and refuses the request if a snapshot has replaced them
// (hashicorp/raft 205). After one lost response, the leader would send that snapshot again and
// again.
func skipCommitted(request *raft.AppendEntriesRequest, committed uint64) {
	if request.PrevLogEntry > committed {
		return
	}
	request.PrevLogEntry = 0
	request.PrevLogTerm = 0
	request.Entries = slices.DeleteFunc(request.Entries, func(e *raft.Log) bool { return e.Index <= committed })
}
