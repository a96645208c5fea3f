package client

import (
	"context"

	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/internal/apiclient"
	"github.com/musterhq/muster/internal/span"
)

// callTracer records the calls of the program. Package api adds a child for each request to a node.
type callTracer struct{ tracer trace.Tracer }

// start starts the span of a call about a service, and about an instance unless id is "". The function end takes the address of the
// call's error, so that it can be deferred.
func (t callTracer) start(ctx context.Context, call, service, id string) (_ context.Context, end func(*error)) {
	ctx, s := t.tracer.Start(ctx, call)
	if s.IsRecording() {
		s.SetAttributes(span.Service.String(service))
		if id != "" {
			s.SetAttributes(span.Instance.String(id))
		}
	}
	return ctx, func(err *error) { span.End(s, apiclient.Failure(*err)) }
}
