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
var errTransferTimeout = errors.New("target node is not responding or has not caught up with the log")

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
		caughtUp, err := t.hasWholeLog(header, term, to)
		if err != nil {
			return err
		}
		if caughtUp && ctx.Err() == nil {
			startElection := &raft.TimeoutNowRequest{RPCHeader: header}
			return t.TimeoutNow(to.ID, to.Address, startElection, new(raft.TimeoutNowResponse))
		}
		if !concurrent.Sleep(ctx, catchUpInterval) {
			return errTransferTimeout
		}
	}
	return raft.ErrNotLeader
}

// hasWholeLog asks a voter whether it has the last entry of this node, which leads in a term.
func (t *Transport) hasWholeLog(header raft.RPCHeader, term uint64, to raft.Server) (bool, error) {
	// The request must name an entry that exists, or the voter would find that the logs have
	// diverged. The last entry is of this term from when the leader has stored its first one, until
	// its leadership ends.
	if LastTerm(t.raft) != term {
		return false, nil
	}
	last := t.raft.LastIndex()
	if !t.leads(term) {
		return false, raft.ErrNotLeader
	}

	// A request without entries succeeds if the receiver has the previous entry.
	request := &raft.AppendEntriesRequest{RPCHeader: header, Term: term, PrevLogEntry: last, PrevLogTerm: term}
	var response raft.AppendEntriesResponse
	var err error
	for range maxPool + 1 { // If the voter has just restarted, the connections in the pool are closed.
		if err = t.NetworkTransport.AppendEntries(to.ID, to.Address, request, &response); err == nil {
			break
		}
	}
	return response.Success, err
}
