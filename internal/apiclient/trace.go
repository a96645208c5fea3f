package apiclient

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strconv"

	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/span"
)

// Failure is like [api.Failure], but returns "unreachable" if the request was not sent.
func Failure(err error) string {
	if is[*notSentError](err) && !errors.Is(err, context.Canceled) {
		return "unreachable"
	}
	return api.Failure(err)
}

// startTry starts the span of a request to one node, if ctx belongs to a trace. So heartbeats and watches have none.
func startTry(ctx context.Context, node *url.URL, call request) (context.Context, trace.Span) {
	parent := trace.SpanFromContext(ctx)
	if !parent.SpanContext().IsValid() {
		return ctx, span.None()
	}
	attributes := trace.WithAttributes(semconv.HTTPRequestMethodKey.String(call.method), semconv.ServerAddress(node.Hostname()))
	ctx, try := parent.TracerProvider().Tracer(span.Scope).Start(ctx, call.method, trace.WithSpanKind(trace.SpanKindClient), attributes)
	if port, err := strconv.Atoi(node.Port()); err == nil {
		try.SetAttributes(semconv.ServerPort(port))
	}
	return ctx, try
}

// setTraceparent also names a span that is not sampled. Otherwise the node would start a trace of its own for a write.
func setTraceparent(ctx context.Context, header http.Header) {
	if try := trace.SpanFromContext(ctx); try.SpanContext().IsValid() {
		header.Set(span.Header, span.Traceparent(try))
	}
}
