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

// Submit validates and applies an operation, and returns when a majority of the nodes has stored it.
// If there is no leader, Submit waits for one; see [cluster.Member.Propose].
//
// If the state refuses the write, the error is one of package registry and the outcome has the index of that decision. If
// [fault.IsUnknown] is true, the write may have been applied.
func (w Writer) Submit(ctx context.Context, op fsm.Operation) (fsm.Result, error) {
	return commit(ctx, w.member.Propose, op)
}

// Decide commits operations that this node has decided on as the leader of a term, and returns the result of each. They take
// effect only in that term. The error is [fault.ErrNotLeader] if this node is not the leader.
func (w Writer) Decide(ctx context.Context, term uint64, ops []operation.Operation) ([]operation.Result, error) {
	result, err := commit(ctx, w.member.ProposeAsLeader, fsm.Write{Term: term, Operations: ops})
	return result.Results, err
}

// Restore replaces the state with a snapshot; see [fsm.Restore].
func (w Writer) Restore(
	ctx context.Context, by codec.Client, snapshot io.Reader, sum fsm.Checksum,
) (fsm.Result, error) {
	return fsm.Restore(ctx, w.Submit, by, snapshot, sum)
}

// commit validates an operation and proposes it as a command.
func commit(
	ctx context.Context, propose func(context.Context, cluster.Command) (any, error), op fsm.Operation,
) (fsm.Result, error) {
	if err := op.Validate(); err != nil {
		return fsm.Result{}, err
	}
	response, err := propose(ctx, cluster.Command{
		Data: op.Command(), Keys: op.Keys(), Version: op.MinVersion(), Idempotent: op.Idempotent(),
	})
	if err != nil {
		return fsm.Result{Index: fault.IndexOf(err)}, err
	}
	result, _ := response.(fsm.Result)
	if write, ok := op.(fsm.Write); ok && len(result.Results) != len(write.Operations) {
		return result, fault.Unknown(fmt.Errorf("the leader returned %d results for %d operations",
			len(result.Results), len(write.Operations)))
	}
	return result, nil
}
