package server

import (
	"context"
	"fmt"
	"io"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/operation"
)

// Writer commits writes, on any node. All methods are safe for concurrent use.
type Writer struct{ member *cluster.Member }

// NewWriter returns a writer for a member of the cluster.
func NewWriter(m *cluster.Member) Writer { return Writer{m} }

// Submit applies all operations of a write or none, and returns when a majority of the nodes has stored the write. The
// operations must be valid. If there is no leader, Submit waits for one; see [cluster.Member.Propose].
//
// If the state refuses the write, the error is one of package registry and the outcome has the index of that decision. If
// [fault.IsUnknown] is true, the write may have been applied.
func (w Writer) Submit(ctx context.Context, write fsm.Write) (fsm.Outcome, error) {
	result, err := w.member.Propose(ctx, command(write))
	return writeOutcome(write, result, err)
}

// Decide commits operations that this node has decided on as the leader of a term, and returns the result of each. They take
// effect only in that term. The error is [fault.ErrNotLeader] if this node is not the leader.
func (w Writer) Decide(ctx context.Context, term uint64, ops []operation.Operation) ([]operation.Result, error) {
	write := fsm.Write{Term: term, Operations: ops}
	result, err := w.member.ProposeAsLeader(ctx, command(write))
	outcome, err := writeOutcome(write, result, err)
	return outcome.Results, err
}

// Restore replaces the state with a snapshot; see [fsm.Restore].
func (w Writer) Restore(
	ctx context.Context, by codec.Client, snapshot io.Reader, sum fsm.Checksum,
) (fsm.RestoreResult, error) {
	propose := func(ctx context.Context, command []byte) (any, error) {
		return w.member.Propose(ctx, cluster.Command{Data: command, Version: 1})
	}
	return fsm.Restore(ctx, propose, by, snapshot, sum)
}

func command(w fsm.Write) cluster.Command {
	return cluster.Command{Data: w.Command(), Keys: w.Keys(), Version: w.MinVersion(), Idempotent: w.Key != ""}
}

func writeOutcome(write fsm.Write, result any, err error) (fsm.Outcome, error) {
	if err != nil {
		return fsm.Outcome{Index: fault.IndexOf(err)}, err
	}
	outcome, _ := result.(fsm.Outcome)
	if len(outcome.Results) != len(write.Operations) {
		return outcome, fault.Unknown(fmt.Errorf("the leader returned %d results for %d operations",
			len(outcome.Results), len(write.Operations)))
	}
	return outcome, nil
}
