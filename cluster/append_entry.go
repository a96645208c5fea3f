package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/fault"
)

const (
	// enqueueTimeout is how long an entry waits for Raft to accept it if the disk is slow.
	enqueueTimeout = 2 * time.Second

	// enqueueAttempt is the part of that time after which the entry can be withdrawn.
	enqueueAttempt = 50 * time.Millisecond
)

// appender passes the log entries of this leader to Raft.
type appender struct {
	raft     *raftNode
	gate     *transferGate
	resigner *resigner
	name     string
}

// appendEntry appends an entry to the log. It returns the response of the state machine, after a majority has stored the
// entry and this node has applied it. It returns [fault.ErrNotLeader] if this node is not the leader.
//
// If [fault.IsUnknown] is true for an error, the entry may be or become committed. Otherwise it is not in the log.
func (a *appender) appendEntry(ctx context.Context, entry []byte) (any, error) {
	if err := a.refusal(); err != nil {
		return nil, err
	}
	if !a.gate.enter() {
		return nil, fault.ErrNotLeader // The leadership is being transferred.
	}
	defer a.gate.leave()
	start := time.Now()
	for {
		if ctx.Err() != nil {
			return nil, fmt.Errorf("%w before Raft accepted the write", fault.ErrTimeout)
		}
		future := a.raft.Apply(entry, enqueueAttempt)
		err := a.raft.await(ctx, future)
		switch {
		case err == nil:
			return future.Response(), nil
		case errors.Is(err, raft.ErrEnqueueTimeout) && a.gate.isClosed():
			return nil, fault.ErrNotLeader // The transfer must not wait for an entry that Raft has not accepted.
		case errors.Is(err, raft.ErrEnqueueTimeout) && time.Since(start) < enqueueTimeout:
			continue
		case errors.Is(err, ctx.Err()):
			return nil, fault.Unknown(fmt.Errorf("%w while the write was being replicated", fault.ErrTimeout))
		default:
			return nil, appendError(err)
		}
	}
}

// refusal returns why this leader takes no writes, or nil. It is [fault.ErrNotLeader] if another node is about to take over.
func (a *appender) refusal() error {
	err := a.resigner.refusal()
	if err == nil || errors.Is(err, fault.ErrNotLeader) {
		return err
	}
	return fmt.Errorf("the leader %s takes no writes, and no other voter can take over: %w", a.name, err)
}

// appendError converts an error of Raft. Only some errors mean that the entry is not in the log.
func appendError(err error) error {
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return fault.ErrNotLeader
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return fmt.Errorf("%w: Raft on the leader has not accepted the write within %s; its disk or its CPU may be too slow",
			fault.ErrOverloaded, enqueueTimeout)
	case errors.Is(err, raft.ErrAbortedByRestore):
		return fmt.Errorf("%w: the write was interrupted by a restore", fault.ErrConflict)
	default: // leadership lost, shutdown, a failed disk
		return fault.Unknown(fmt.Errorf("%w has confirmed the write: %w", fault.ErrNoLeader, err))
	}
}
