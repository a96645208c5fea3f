package server

import (
	"context"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/cluster/consensus"
	"github.com/musterhq/muster/fsm"
)

// RaftLog adapts a member of a Raft cluster to the interfaces [node.Log] and [node.Peers].
type RaftLog struct{ *cluster.Member }

// Propose implements [node.Log]. If there is no leader, it waits for one.
func (l RaftLog) Propose(ctx context.Context, command fsm.Command) (fsm.Result, error) {
	return resultOf(l.Member.Propose(ctx, encodeCommand(command)))
}

// ProposeAsLeader implements [node.Log].
func (l RaftLog) ProposeAsLeader(ctx context.Context, command fsm.Command) (fsm.Result, error) {
	return resultOf(l.Member.ProposeAsLeader(ctx, encodeCommand(command)))
}

func encodeCommand(c fsm.Command) consensus.EncodedCommand {
	return consensus.EncodedCommand{
		Data:       c.Encode(),
		Keys:       c.Keys(),
		Version:    c.MinVersion(),
		Idempotent: c.Idempotent(),
	}
}

func resultOf(response any, err error) (fsm.Result, error) {
	result, _ := response.(fsm.Result) // The response is nil after an error.
	return result, err
}
