package consensus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/span"
	"github.com/musterhq/muster/store/codec"
)

// callPropose asks the leader to apply commands. Each command has an outcome of its own.
const callPropose rpc.Method[commandBatch, outcomeBatch] = "propose"

// forward sends the commands of a follower to the leader. It returns when the leader has responded,
// or when the route has changed. So a leader that is paused does not delay the commands for its
// successor.
func (n *Node) forward(ctx context.Context, batch []*proposal) {
	to, changed := n.route()
	done := make(chan struct{})
	n.forwarding.Go(func() {
		defer close(done)
		n.sendBatch(ctx, to, batch)
	})
	select {
	case <-done:
	case <-changed:
	}
}

// sendBatch sends the commands to the leader in one call, and finishes each proposal with its
// outcome.
func (n *Node) sendBatch(ctx context.Context, to route, batch []*proposal) {
	commands := make(commandBatch, len(batch))
	for i, p := range batch {
		commands[i].data = p.Data
		if p.span != nil {
			commands[i].traceparent = span.Traceparent(p.span)
		}
	}

	outcomes, err := callPropose.Send(ctx, n.sender(to), commands)
	if err == nil && len(outcomes) != len(batch) {
		err = unreadableResponse(fmt.Errorf("got %d results for %d writes", len(outcomes), len(batch)))
	}
	for i, p := range batch {
		if err != nil {
			p.finish(nil, err)
		} else {
			p.finish(outcomes[i].decode(n.config.Machine))
		}
	}
}

func unreadableResponse(err error) error {
	return fault.Unknown(fmt.Errorf("decode leader response: %w", err))
}

func (n *Node) handlePropose(ctx context.Context, commands commandBatch) (outcomeBatch, error) {
	outcomes := make(outcomeBatch, len(commands))
	finish := func(position int, s trace.Span, result any, err error) {
		outcomes[position] = encodeOutcome(n.config.Machine, result, err)
		if s != nil {
			span.End(s, api.Failure(err))
		}
	}

	var valid []EncodedCommand
	var positions []int // of the valid commands in the request
	for i, sent := range commands {
		s := n.startSpan(ctx, sent.traceparent)
		c, err := n.checkCommand(sent.data)
		if err != nil {
			finish(i, s, nil, err)
			continue
		}
		c.span = s
		valid = append(valid, c)
		positions = append(positions, i)
	}

	for i, p := range n.entries.enqueue(valid...) {
		result, err := n.entries.await(ctx, p)
		finish(positions[i], p.span, result, err)
	}
	return outcomes, nil
}

// checkCommand returns a command of another node, or why this node does not accept it.
func (n *Node) checkCommand(data []byte) (c EncodedCommand, err error) {
	if !n.IsLeader() {
		return c, fault.ErrNotLeader
	}
	c.Data = data
	c.Keys, c.Version, err = n.config.Machine.CheckCommand(data)
	if err != nil {
		return c, err
	}
	return c, c.checkVersion(n.SupportedCommands)
}

// sentCommand is a command in flight to the leader.
type sentCommand struct {
	data        []byte // [EncodedCommand.Data]
	traceparent string // "" if the command is not traced
}

type commandBatch []sentCommand

func (b *commandBatch) Fields(c *codec.Coder) {
	codec.List(c, 1, "commands", (*[]sentCommand)(b), func(sent *sentCommand) {
		codec.Bytes(c, 1, "data", &sent.data)
		codec.String(c, 2, "traceparent", &sent.traceparent)
	})
}

// outcome is what became of a command on the leader.
type outcome struct {
	result    []byte // see [CommandCodec.EncodeResult]
	err       []byte // a [peer.EncodedError]
	notLeader bool   // nothing was done
}

// outcomeBatch has the outcomes of a [commandBatch], in its order.
type outcomeBatch []outcome

func (b *outcomeBatch) Fields(c *codec.Coder) {
	codec.List(c, 1, "outcomes", (*[]outcome)(b), func(o *outcome) {
		codec.Bytes(c, 1, "result", &o.result)
		codec.Bytes(c, 2, "error", &o.err)
		codec.Bool(c, 3, "not_leader", &o.notLeader)
	})
}

func encodeOutcome(c CommandCodec, result any, err error) outcome {
	switch {
	case err == nil:
		return outcome{result: c.EncodeResult(result)}
	case errors.Is(err, fault.ErrNotLeader):
		return outcome{notLeader: true}
	default:
		encoded, _ := json.Marshal(peer.EncodeError(err)) // Encoding strings and numbers can't fail.
		return outcome{err: encoded}
	}
}

func (o outcome) decode(c CommandCodec) (result any, err error) {
	switch {
	case o.notLeader:
		return nil, fault.ErrNotLeader
	case len(o.err) > 0:
		var encoded peer.EncodedError
		if err := json.Unmarshal(o.err, &encoded); err != nil {
			return nil, unreadableResponse(err)
		}
		return nil, encoded.Decode()
	}
	if result, err = c.DecodeResult(o.result); err != nil {
		return nil, unreadableResponse(err)
	}
	return result, nil
}
