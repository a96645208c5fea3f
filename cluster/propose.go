package cluster

import (
	"context"
	"fmt"

	"github.com/musterhq/muster/internal/fault"
)

// callPropose asks the leader to apply a command.
const callPropose = "propose"

// Command is a command for the state machine.
type Command struct {
	Data []byte // encoded; a [CommandCodec] can read it

	// Keys names what the command changes. Two commands with a common key never share a log entry, because the index of the
	// entry must identify one version of what was changed. A command without keys gets an entry of its own.
	Keys []string

	// Version is the lowest command version that a node must support to apply the command.
	Version int

	// Idempotent means that the command has the same effect if it is applied twice.
	Idempotent bool
}

// CommandCodec is what a member must know about the commands of the state machine. It is used concurrently.
type CommandCodec interface {
	// CheckCommand validates a command that another node sent, and returns its [Command.Keys] and [Command.Version].
	CheckCommand(data []byte) (keys []string, version int, err error)

	// EncodeEntry returns a log entry with the commands, of which version is the highest [Command.Version]. The response of
	// the state machine to the entry is an []any with a result or an error for each command.
	EncodeEntry(version int, leader string, commands [][]byte) []byte

	// EncodeResult and DecodeResult carry a result to the node that has sent the command.
	EncodeResult(result any) []byte
	DecodeResult(data []byte) (any, error)
}

// proposer takes commands from any node to the batcher of the leader.
type proposer struct {
	raft    *raftNode
	router  *router
	batcher *batcher
	machine StateMachine
}

// Propose has the leader apply a command, and returns the result of the state machine. It can be called on any node. Like
// [Member.CallLeader] it waits for a leader. If the outcome is unknown, it tries again only if the command is idempotent.
//
// The error is that of the state machine, see [fault.IndexOf], or one of package fault.
func (p *proposer) Propose(ctx context.Context, c Command) (result any, err error) {
	call := p.router.newCall(func(ctx context.Context, to route) (err error) {
		if to.leader == p.raft.id {
			result, err = p.batcher.propose(ctx, c)
			return err
		}
		answer, err := p.router.callRemoteLeader(ctx, to, callPropose, c.Data)
		if err != nil {
			return err
		}
		if result, err = p.machine.DecodeResult(answer); err != nil {
			return fault.Unknown(fmt.Errorf("can't read the leader's answer: %w", err))
		}
		return nil
	})
	call.idempotent = c.Idempotent
	if err = call.run(ctx); err != nil {
		return nil, err
	}
	return result, nil
}

// ProposeAsLeader is like [Member.Propose], for a decision that only this node as the leader can make. It returns
// [fault.ErrNotLeader] if this node is not the leader.
func (p *proposer) ProposeAsLeader(ctx context.Context, c Command) (result any, err error) {
	return p.batcher.propose(ctx, c)
}

// handlePropose is the leader's side of [Member.Propose].
func (p *proposer) handlePropose(ctx context.Context, data []byte) ([]byte, error) {
	if !p.raft.isLeader() {
		return nil, fault.ErrNotLeader
	}
	keys, version, err := p.machine.CheckCommand(data)
	if err != nil {
		return nil, err
	}
	result, err := p.batcher.propose(ctx, Command{Data: data, Keys: keys, Version: version})
	if err != nil {
		return nil, err
	}
	return p.machine.EncodeResult(result), nil
}
