package consensus

import (
	"context"
	"time"

	"github.com/hashicorp/raft"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/span"
)

// A traced command carries its span through the batchers. The call to the leader has the trace
// context beside each command. The log entry has no trace context, so only the leader knows to
// which traces an entry belongs.

// traced returns the command with the span of ctx, if that span is recording.
func (c EncodedCommand) traced(ctx context.Context) EncodedCommand {
	if s := trace.SpanFromContext(ctx); s.IsRecording() {
		c.span = s
	}
	return c
}

// startSpan starts the leader's span for a command of another node. It returns nil unless both
// nodes trace the command.
func (n *Node) startSpan(ctx context.Context, traceparent string) trace.Span {
	if n.config.Tracer == nil || traceparent == "" {
		return nil
	}
	ctx, ok := span.WithParent(ctx, traceparent)
	if !ok {
		return nil
	}
	_, s := n.config.Tracer.Start(ctx, "propose", trace.WithSpanKind(trace.SpanKindServer))
	return s
}

// timedMachine is a state machine whose responses are each a [timedResponse].
// Only a node with a tracer uses it.
type timedMachine struct{ StateMachine }

// timedResponse is the response to a log entry, with the time in which the state machine has
// applied it. Raft passes several entries in one batch, and readers see them together. So they have
// the same times.
type timedResponse struct {
	response   any
	index      uint64
	start, end time.Time
}

func (m timedMachine) ApplyBatch(entries []*raft.Log) []any {
	start := time.Now()
	responses := m.StateMachine.ApplyBatch(entries)
	end := time.Now()
	for i, response := range responses {
		responses[i] = timedResponse{response: response, index: entries[i].Index, start: start, end: end}
	}
	return responses
}

// recordEntry adds the spans "commit" and "apply" to each traced command of a log entry. The commit
// lasts from start until the state machine has begun to apply the entry, or until now after an
// error.
func recordEntry(batch []*proposal, start time.Time, applied timedResponse, err error) {
	for _, p := range batch {
		if p.span == nil {
			continue
		}
		parent := trace.ContextWithSpan(context.Background(), p.span)
		tracer := p.span.TracerProvider().Tracer(span.Scope)
		_, commit := tracer.Start(parent, "commit", trace.WithTimestamp(start),
			trace.WithAttributes(attribute.Int("muster.entry.writes", len(batch))))
		if applied.index == 0 {
			span.End(commit, api.Failure(err))
			continue
		}

		index := span.Index.Int64(int64(applied.index))
		commit.SetAttributes(index)
		commit.End(trace.WithTimestamp(applied.start))
		_, apply := tracer.Start(parent, "apply", trace.WithTimestamp(applied.start), trace.WithAttributes(index))
		apply.End(trace.WithTimestamp(applied.end))
	}
}
