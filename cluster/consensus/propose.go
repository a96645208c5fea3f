package consensus

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/hashicorp/raft"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/span"
)

// EncodedCommand is a command for the state machine.
type EncodedCommand struct {
	Data []byte // encoded; a [CommandCodec] can read it

	// Keys names what the command changes. Two commands with a common key never share a log entry,
	// because the index of the entry must identify one version of what was changed. A command
	// without keys gets an entry of its own.
	Keys []string

	// Version is the lowest command version that a node must support to apply the command.
	Version int

	// Idempotent means that the command has the same effect if it is applied twice.
	Idempotent bool

	span trace.Span // nil if the command is not traced
}

// CommandCodec is what a [Node] must know about the commands of the state machine.
// It is used concurrently.
type CommandCodec interface {
	// CheckCommand validates a command that another node sent, and returns its
	// [EncodedCommand.Keys] and [EncodedCommand.Version].
	CheckCommand(data []byte) (keys []string, version int, err error)

	// EncodeEntry returns a log entry with the commands. The parameter version is the highest that
	// all nodes support, and selects the rules of the state machine. The state machine responds to
	// the entry with an []any, which has a result or an error for each command.
	EncodeEntry(version int, leader string, commands [][]byte) []byte

	// EncodeResult and DecodeResult carry a result to the node that has sent the command.
	EncodeResult(result any) []byte
	DecodeResult(data []byte) (any, error)
}

// Propose has the leader apply a command, and returns the result of the state machine. It can be
// called on any node. Like [Node.CallLeader] it waits for a leader. If the outcome is unknown, it
// tries again only if the command is idempotent.
//
// The error comes from the state machine (see [fault.IndexOf]), or is one of the errors of package
// fault.
func (n *Node) Propose(ctx context.Context, c EncodedCommand) (result any, err error) {
	call := n.newCall(func(ctx context.Context, to route) (err error) {
		if to.leader == n.id {
			result, err = n.ProposeAsLeader(ctx, c)
			return err
		}
		if err := c.checkVersion(n.SupportedCommands); err != nil {
			return err
		}
		ctx, s := span.Child(ctx, "forward")
		result, err = n.forwards.propose(ctx, c)
		span.End(s, api.Failure(err))
		return err
	})
	call.idempotent = c.Idempotent
	if err = call.run(ctx); err != nil {
		return nil, err
	}
	return result, nil
}

// ProposeAsLeader is like [Node.Propose], for a decision that only this node as the leader can
// make. It returns [fault.ErrNotLeader] if this node is not the leader.
func (n *Node) ProposeAsLeader(ctx context.Context, c EncodedCommand) (result any, err error) {
	if err := c.checkVersion(n.SupportedCommands); err != nil {
		return nil, err
	}
	return n.entries.propose(ctx, c)
}

// newEntryBatcher returns the batcher that appends each batch to the log as one entry.
// The parameter leader is this node's Raft id, and supported is [Node.SupportedCommands].
func newEntryBatcher(
	codec CommandCodec, leader string, supported func() int, maxBytes int,
	appendEntry func(context.Context, []byte) (any, error),
) *batcher {
	commit := func(ctx context.Context, batch []*proposal) {
		commands := make([][]byte, len(batch))
		version := max(supported(), 1)
		for i, p := range batch {
			commands[i] = p.Data
			version = max(version, p.Version)
		}
		entry := codec.EncodeEntry(version, leader, commands)

		start := time.Now()
		response, err := appendEntry(ctx, entry)
		applied, timed := response.(timedResponse)
		if timed {
			response = applied.response
		}
		results, ok := response.([]any)
		complete := ok && len(results) == len(batch)
		if err == nil && !complete {
			err = fault.Unknown(errors.New("leader's state machine failed"))
		}

		for i, p := range batch {
			if err != nil {
				p.finish(nil, err)
				continue
			}
			refusal, _ := results[i].(error)
			p.finish(results[i], refusal)
		}
		recordEntry(batch, start, applied, err)
	}
	return newBatcher(commit, math.MaxInt, maxBytes, "on the leader")
}

const (
	// enqueueTimeout is how long an entry waits for Raft to accept it if the disk is slow.
	enqueueTimeout = 2 * time.Second

	// enqueueTryTimeout is how long one try to pass an entry to Raft waits. Between two tries, the
	// entry can be withdrawn.
	enqueueTryTimeout = 50 * time.Millisecond
)

// appendEntry appends an entry to the log. It returns the response of the state machine, after a
// majority has stored the entry and this node has applied it. It returns [fault.ErrNotLeader] if
// this node is not the leader.
//
// If [fault.IsUnknown] is true for an error, the entry may be or become committed.
// Otherwise it is not in the log.
func (n *Node) appendEntry(ctx context.Context, entry []byte) (any, error) {
	if !n.transfers.lock.beginAppend() {
		return nil, fault.ErrNotLeader // The leadership is being transferred.
	}
	defer n.transfers.lock.endAppend()

	start := time.Now()
	for {
		if ctx.Err() != nil {
			return nil, fmt.Errorf("%w before Raft accepted the write", fault.ErrTimeout)
		}
		future := n.raft.Apply(entry, enqueueTryTimeout)
		err := n.await(ctx, future)
		switch {
		case err == nil:
			return future.Response(), nil
		case errors.Is(err, raft.ErrEnqueueTimeout) && n.transfers.lock.locked.Load():
			return nil, fault.ErrNotLeader // The transfer must not wait for an entry that Raft has not accepted.
		case errors.Is(err, raft.ErrEnqueueTimeout) && time.Since(start) < enqueueTimeout:
			continue
		default:
			return nil, appendError(err)
		}
	}
}

// admitted returns a function for [batcher.send] that passes only the accepted commands to send. It
// refuses the others instead of delaying them, because small and urgent writes would wait too.
func (n *Node) admitted(send func(context.Context, []*proposal)) func(context.Context, []*proposal) {
	return func(ctx context.Context, batch []*proposal) {
		accepted := make([]*proposal, 0, len(batch))
		for _, p := range batch {
			err := n.checkLogSpace(len(p.Data))
			if err == nil {
				err = n.checkLeaderAccepts(p.Data)
			}
			if err != nil {
				p.finish(nil, err)
			} else {
				accepted = append(accepted, p)
			}
		}
		if len(accepted) > 0 {
			send(ctx, accepted)
		}
	}
}

// leaderRefusal returns why this leader takes no ordinary writes, or nil.
// The error is [fault.ErrNotLeader] if another node is about to take over.
func (n *Node) leaderRefusal() error {
	if n.HasResigned(n.Term()) {
		return fault.ErrNotLeader
	}
	err := n.stepDown.refusal()
	if err == nil || errors.Is(err, fault.ErrNotLeader) {
		return err
	}
	return fmt.Errorf("leader %s cannot accept writes and no other voter can take over: %w",
		n.peers.Self().Name, err)
}

// appendError converts an error of [Node.await].
// Only some errors mean that the entry is not in the log.
func appendError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return fault.Unknown(fmt.Errorf("%w while the write was being replicated", fault.ErrTimeout))
	case errors.Is(err, raft.ErrNotLeader):
		return fault.ErrNotLeader
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return fmt.Errorf("%w: the leader could not enqueue the write within %s; "+
			"its disk or CPU may be too slow", fault.ErrOverloaded, enqueueTimeout)
	default: // leadership lost, shutdown, a failed disk
		return fault.Unknown(fmt.Errorf("%w: write was not confirmed: %w", fault.ErrNoLeader, err))
	}
}
