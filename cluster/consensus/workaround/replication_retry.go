package workaround

import (
	"io"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/concurrent"
)

// retryInterval is the pause between two tries to send entries.
const retryInterval = 100 * time.Millisecond

// AppendEntries implements [raft.Transport]. It retries a failed request as long as Raft would want
// to send it.
//
// After each failure that Raft sees, it doubles its pause, up to 10 s. A node that returns would
// wait that long for entries, although writes may depend on it. hashicorp/raft 494 has limited the
// pause only for heartbeats.
func (t *Transport) AppendEntries(
	id raft.ServerID, address raft.ServerAddress,
	request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse,
) error {
	if isHeartbeat(request) {
		t.awaitHeartbeat(id)
	}
	// Raft reads the entries of a request one by one. If this node has lost its leadership
	// meanwhile, the next leader may have replaced some of them. The receiver would take the
	// mixture for one log.
	//
	// A former leader also goes on with its heartbeats while another request waits for a response.
	// These heartbeats would keep the receiver from starting an election.
	if !t.leads(request.Term) {
		return raft.ErrNotLeader
	}
	if isHeartbeat(request) {
		return t.sendHeartbeat(id, address, request, response)
	}
	return t.retry(id, address, request, response)
}

// InstallSnapshot implements [raft.Transport]. The content can be read only once. So after a
// failure, the method waits until the node responds again, and lets Raft retry the request. Raft
// then counts one failure, however long the node was away.
func (t *Transport) InstallSnapshot(
	id raft.ServerID, address raft.ServerAddress,
	request *raft.InstallSnapshotRequest, response *raft.InstallSnapshotResponse, content io.Reader,
) error {
	err := t.NetworkTransport.InstallSnapshot(id, address, request, response, content)
	if err != nil {
		heartbeat := &raft.AppendEntriesRequest{RPCHeader: request.RPCHeader, Term: request.Term}
		_ = t.retry(id, address, heartbeat, new(raft.AppendEntriesResponse))
	}
	return err
}

// retry sends a request until it has a response, this node has lost its leadership, or the receiver
// was removed or has moved.
func (t *Transport) retry(
	id raft.ServerID, address raft.ServerAddress,
	request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse,
) error {
	for {
		err := t.NetworkTransport.AppendEntries(id, address, request, response)
		if err == nil || !concurrent.Sleep(t.ctx, retryInterval) {
			return err
		}
		if !t.leads(request.Term) || !t.hasServer(id, address) {
			return err
		}
	}
}
