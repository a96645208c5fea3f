package workaround

import (
	"fmt"
	"io"

	"github.com/hashicorp/raft"
)

// receiveSnapshot reads a whole snapshot before Raft sees it. Raft would read it in its main loop.
// With a slow link or a paused leader, this node then could not vote until the snapshot has
// arrived.
func (t *Transport) receiveSnapshot(rpc raft.RPC, request *raft.InstallSnapshotRequest) {
	content, err := t.config.Spool(rpc.Reader, request.Size)
	if err != nil {
		_, _ = io.Copy(io.Discard, rpc.Reader) // The leader reads the response only after it has sent everything.
		t.config.Logger.Warn("failed to receive snapshot from leader",
			"error", err, "hint", "the leader will retry automatically")
		rpc.Respond(new(raft.InstallSnapshotResponse), fmt.Errorf("receive snapshot: %w", err))
		return
	}
	defer func() { _ = content.Close() }()
	rpc.RespChan <- t.call(t.snapshots, request, content)
}

// installSnapshot passes a snapshot to Raft, unless this node already has its last entry.
//
// Raft installs every snapshot. One that arrives late would replace a newer state and a newer
// configuration. Section 7 of the Raft paper says that a node keeps the entries that follow such a
// snapshot.
func (t *Transport) installSnapshot(rpc raft.RPC) {
	if !t.admit(rpc) {
		return
	}
	request := rpc.Command.(*raft.InstallSnapshotRequest)
	if t.tryCommit(request) {
		rpc.Respond(&raft.InstallSnapshotResponse{Term: request.Term, Success: true}, nil)
		return
	}
	rpc.RespChan <- t.call(t.toRaft, request, rpc.Reader) // Wait, so that tryCommit recognizes a repeated snapshot.
}

// tryCommit asks Raft to commit the log up to the last entry of a snapshot, as a request from its
// sender would. That succeeds if this node has the entry, and the term of the sender is current.
func (t *Transport) tryCommit(snapshot *raft.InstallSnapshotRequest) bool {
	commit := &raft.AppendEntriesRequest{
		RPCHeader:         snapshot.RPCHeader,
		Term:              snapshot.Term,
		PrevLogEntry:      snapshot.LastLogIndex,
		PrevLogTerm:       snapshot.LastLogTerm,
		LeaderCommitIndex: snapshot.LastLogIndex,
	}
	skipCommitted(commit, t.raft.AppliedIndex())
	response, ok := t.call(t.toRaft, commit, nil).Response.(*raft.AppendEntriesResponse)
	return ok && response.Success
}
