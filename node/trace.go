package node

import (
	"context"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/span"
)

// Traces reports whether this node records spans.
// If not, a front end need not look for the trace of a caller.
func (n *Node) Traces() bool { return n.config.Tracer != nil }

// StartSpan starts the span of a request after [Node.Authenticate], if the request is traced. A
// front end calls it only if [Node.Traces] reports true. The front end passes the returned context
// on to the node, and ends [Caller.Span] after the response.
//
// The traceparent is what the caller has sent, or "". Without a valid one, only a change starts a
// trace, because applications and dashboards poll. The anonymous callers of a secure cluster are
// never traced: they could fill the collector, whatever the sampler says.
func (n *Node) StartSpan(
	ctx context.Context, c Caller, name, traceparent string, changes bool, options ...trace.SpanStartOption,
) (context.Context, Caller) {
	traced, continues := span.WithParent(ctx, traceparent)
	if !continues && !changes {
		return ctx, c
	}
	if n.config.Access != nil && c.isAnonymous() {
		return ctx, c
	}
	traced, c.Span = n.config.Tracer.Start(traced, name, append(options, trace.WithSpanKind(trace.SpanKindServer))...)
	return traced, c
}

// LogContext returns a context for log lines about the request.
// The context has only the span of the request.
func (c Caller) LogContext() context.Context {
	if c.Span == nil {
		return context.Background()
	}
	return trace.ContextWithSpan(context.Background(), c.Span)
}

// endWrite ends the span of a valid write.
func endWrite(s trace.Span, write fsm.Write, result fsm.Result, err error) {
	if !s.IsRecording() {
		return
	}
	s.SetAttributes(attribute.Int("muster.operations", len(write.Operations)))
	if len(write.Operations) == 1 {
		service, id := write.Operations[0].Target()
		s.SetAttributes(span.Service.String(service), span.Instance.String(id))
	}
	if err == nil {
		s.SetAttributes(span.Index.Int64(int64(result.Index)))
	}
	span.End(s, api.Failure(err))
}
