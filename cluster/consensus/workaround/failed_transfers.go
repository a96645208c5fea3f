package workaround

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/concurrent"
)

// catchUpInterval is the pause between two checks whether the next leader has the whole log.
const catchUpInterval = 2 * time.Millisecond

// errTransferTimeout means that the next leader has not confirmed in time that it has the log and
// starts an election.
var errTransferTimeout = errors.New("the node does not respond, or has not caught up with the log")

// TransferLeadership waits until a voter has the whole log, and then tells it to start an election.
// It does not wait for the result. The header must name this node as the sender. The caller should
// hold back writes: the voter may lose the election if it lacks a new entry.
//
// The error is [raft.ErrNotLeader], an error of the connection, or [errTransferTimeout] after an
// election timeout or when ctx ends. The voter may still start the election after an error.
//
// This method replaces LeadershipTransferToServer of Raft. After two failed calls of that method, a
// goroutine never ends, and a later leadership of the node refuses all writes (hashicorp/raft 696).
func (t *Transport) TransferLeadership(ctx context.Context, header raft.RPCHeader, to raft.Server) error {
	ctx, cancel := context.WithTimeout(ctx, t.raft.ReloadableConfig().ElectionTimeout)
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- t.transfer(ctx, header, to) }() // A request can't be canceled. It ends with its connection.
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return errTransferTimeout
	}
}

func (t *Transport) transfer(ctx context.Context, header raft.RPCHeader, to raft.Server) error {
	term := t.raft.CurrentTerm()
	for t.leads(term) {
		// A request without entries succeeds if the receiver has the previous entry.
		// A leader's last entry is of its own term.
		request := &raft.AppendEntriesRequest{
			RPCHeader:    header,
			Term:         term,
			PrevLogEntry: t.raft.LastIndex(),
			PrevLogTerm:  term,
		}
		var response raft.AppendEntriesResponse
		if err := t.NetworkTransport.AppendEntries(to.ID, to.Address, request, &response); err != nil {
			return err
		}
		if response.Success && ctx.Err() == nil {
			startElection := &raft.TimeoutNowRequest{RPCHeader: header}
			return t.TimeoutNow(to.ID, to.Address, startElection, new(raft.TimeoutNowResponse))
		}
		if !concurrent.Sleep(ctx, catchUpInterval) {
			return errTransferTimeout
		}
	}
	return raft.ErrNotLeader
}
