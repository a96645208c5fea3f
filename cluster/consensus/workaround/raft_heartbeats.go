package workaround

import "github.com/hashicorp/raft"

// SetHeartbeatHandler implements [raft.Transport], and ignores the handler.
//
// Raft's handler runs beside its main loop, and both change the term. A late vote can then make a
// candidate the leader in the term of another leader (hashicorp/raft 695). Without the handler,
// only the main loop changes the term, the state and the leader.
func (*Transport) SetHeartbeatHandler(func(raft.RPC)) {}

// handleHeartbeat responds to a heartbeat immediately, and queues it for Raft's main loop.
//
// The response must not wait for the main loop, which may be waiting for the disk. Otherwise the
// leader would step down whenever the disks of its followers are slow. The early response is safe:
// it keeps the leader from stepping down, and commits nothing. See
// docs/decisions/0029-raft-workarounds.md.
func (t *Transport) handleHeartbeat(rpc raft.RPC) {
	if t.ctx.Err() != nil {
		return // The connection is closed without a response.
	}
	if !t.admit(rpc) {
		return
	}

	request := rpc.Command.(*raft.AppendEntriesRequest)
	term := t.raft.CurrentTerm()
	isCurrent := request.Term >= term
	if isCurrent {
		select {
		case t.heartbeats <- raft.RPC{Command: request, RespChan: make(chan raft.RPCResponse, 1)}:
		default: // One heartbeat is waiting already, and the leader will send more.
		}
	}
	rpc.Respond(&raft.AppendEntriesResponse{Term: max(term, request.Term), Success: isCurrent}, nil)
}

// isHeartbeat reports whether a request says nothing about the log.
func isHeartbeat(request *raft.AppendEntriesRequest) bool {
	namesNoIndex := request.PrevLogEntry == 0 && request.LeaderCommitIndex == 0
	return namesNoIndex && len(request.Entries) == 0
}
