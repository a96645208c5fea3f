package server

import (
	"context"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/fsm"
)

// RaftLog is a member of a Raft cluster as the [node.Log] and the [node.Peers] of a node.
type RaftLog struct{ *cluster.Member }

// Propose implements [node.Log]. If there is no leader, it waits for one.
func (l RaftLog) Propose(ctx context.Context, op fsm.Operation) (fsm.Result, error) {
	return resultOf(l.Member.Propose(ctx, commandOf(op)))
}

// ProposeAsLeader implements [node.Log].
func (l RaftLog) ProposeAsLeader(ctx context.Context, op fsm.Operation) (fsm.Result, error) {
	return resultOf(l.Member.ProposeAsLeader(ctx, commandOf(op)))
}

func commandOf(op fsm.Operation) cluster.Command {
	return cluster.Command{Data: op.Command(), Keys: op.Keys(), Version: op.MinVersion(), Idempotent: op.Idempotent()}
}

func resultOf(response any, err error) (fsm.Result, error) {
	result, _ := response.(fsm.Result) // The response is nil after an error.
	return result, err
}
