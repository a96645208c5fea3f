package consensus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"

	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/span"
)

const (
	// callPropose asks the leader to apply a command. The request is its [EncodedCommand.Data], and the response its encoded result.
	callPropose = "propose"

	// callProposeBatch does so for several commands. The request is a [commandBatch], and the response an [outcomeBatch].
	callProposeBatch = "propose-batch"
)

// forwarder sends the commands of a follower to the leader, in batches. Each command has an outcome of its own.
type forwarder struct {
	router  *router
	codec   CommandCodec
	batcher *batcher
	calls   sync.WaitGroup
}

func newForwarder(r *router, c CommandCodec, maxBytes int) *forwarder {
	f := &forwarder{router: r, codec: c}
	// The response has each instance that was changed. With this limit, it is no larger than the response to a single write can be.
	f.batcher = newBatcher(f.send, api.MaxOperations, maxBytes, "for the leader")
	return f
}

func (f *forwarder) run(ctx context.Context) {
	f.batcher.run(ctx)
	f.calls.Wait()
}

// send returns when the leader has responded, or when the route has changed. So a leader that is paused does not delay the commands
// for its successor.
func (f *forwarder) send(ctx context.Context, batch []*proposal) {
	to, changed := f.router.leadership.route()
	done := make(chan struct{})
	f.calls.Go(func() {
		defer close(done)
		if len(batch) == 1 && batch[0].span == nil { // Only a batch has room for the trace context.
			f.sendOne(ctx, to, batch[0])
		} else {
			f.sendTogether(ctx, to, batch)
		}
	})
	select {
	case <-done:
	case <-changed:
	}
}

// sendTogether finishes the commands with one call.
func (f *forwarder) sendTogether(ctx context.Context, to route, batch []*proposal) {
	commands := make(commandBatch, len(batch))
	for i, p := range batch {
		commands[i].data = p.Data
		if p.span != nil {
			commands[i].traceparent = span.Traceparent(p.span)
		}
	}
	var outcomes outcomeBatch
	response, err := f.router.send(ctx, to, callProposeBatch, codec.Append(nil, commands.fields))
	if err == nil {
		outcomes, err = decodeOutcomes(response, len(batch))
	}
	for i, p := range batch {
		if err != nil {
			p.finish(nil, err)
		} else {
			p.finish(outcomes[i].decode(f.codec))
		}
	}
}

// sendOne finishes a command with a call of its own.
func (f *forwarder) sendOne(ctx context.Context, to route, p *proposal) {
	response, err := f.router.send(ctx, to, callPropose, p.Data)
	if err != nil {
		p.finish(nil, err)
		return
	}
	p.finish(outcome{result: response}.decode(f.codec))
}

func unreadableResponse(err error) error {
	return fault.Unknown(fmt.Errorf("can't read the leader's response: %w", err))
}

// forwardReceiver is the leader's side of a [forwarder].
type forwardReceiver struct {
	raft     *raftNode
	batcher  *batcher
	codec    CommandCodec
	versions func() int   // [contactTracker.supportedCommands]
	tracer   trace.Tracer // may be nil
}

func (r *forwardReceiver) handlePropose(ctx context.Context, data []byte) ([]byte, error) {
	c, err := r.check(data)
	if err != nil {
		return nil, err
	}
	result, err := r.batcher.propose(ctx, c)
	if err != nil {
		return nil, err
	}
	return r.codec.EncodeResult(result), nil
}

func (r *forwardReceiver) handleProposeBatch(ctx context.Context, request []byte) ([]byte, error) {
	var commands commandBatch
	if err := codec.Decode(request, commands.fields); err != nil {
		return nil, err
	}
	outcomes := make(outcomeBatch, len(commands))
	finish := func(position int, s trace.Span, result any, err error) {
		outcomes[position] = encodeOutcome(r.codec, result, err)
		if s != nil {
			span.End(s, api.Failure(err))
		}
	}
	var valid []EncodedCommand
	var positions []int // of the valid commands in the request
	for i, sent := range commands {
		s := r.startSpan(ctx, sent.traceparent)
		if c, err := r.check(sent.data); err != nil {
			finish(i, s, nil, err)
		} else {
			c.span = s
			valid, positions = append(valid, c), append(positions, i)
		}
	}
	for i, p := range r.batcher.enqueue(valid...) {
		result, err := r.batcher.await(ctx, p)
		finish(positions[i], p.span, result, err)
	}
	return codec.Append(nil, outcomes.fields), nil
}

// check returns a command of another node, or why this node does not accept it.
func (r *forwardReceiver) check(data []byte) (c EncodedCommand, err error) {
	if !r.raft.isLeader() {
		return c, fault.ErrNotLeader
	}
	c.Data = data
	if c.Keys, c.Version, err = r.codec.CheckCommand(data); err != nil {
		return c, err
	}
	return c, c.checkVersion(r.versions)
}

// sentCommand is a command in flight to the leader.
type sentCommand struct {
	data        []byte // [EncodedCommand.Data]
	traceparent string // "" if the command is not traced
}

type commandBatch []sentCommand

func (b *commandBatch) fields(c *codec.Coder) {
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

func (b *outcomeBatch) fields(c *codec.Coder) {
	codec.List(c, 1, "outcomes", (*[]outcome)(b), func(o *outcome) {
		codec.Bytes(c, 1, "result", &o.result)
		codec.Bytes(c, 2, "error", &o.err)
		codec.Bool(c, 3, "not_leader", &o.notLeader)
	})
}

func decodeOutcomes(response []byte, want int) (outcomes outcomeBatch, err error) {
	if err := codec.Decode(response, outcomes.fields); err != nil {
		return nil, unreadableResponse(err)
	}
	if len(outcomes) != want {
		return nil, unreadableResponse(fmt.Errorf("it has %d outcomes for %d writes", len(outcomes), want))
	}
	return outcomes, nil
}

func encodeOutcome(c CommandCodec, result any, err error) outcome {
	switch {
	case err == nil:
		return outcome{result: c.EncodeResult(result)}
	case errors.Is(err, fault.ErrNotLeader):
		return outcome{notLeader: true}
	default:
		encoded, _ := json.Marshal(peer.EncodeError(err)) // Strings and numbers can't fail.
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
