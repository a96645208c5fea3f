package tracing

import (
	"context"
	"log/slog"

	"github.com/go-logr/logr"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/internal/ratelog"
)

// WithTraceID returns a logger that adds the attribute "trace_id" to each line whose context has a
// span.
func WithTraceID(log *slog.Logger) *slog.Logger {
	return slog.New(traceIDHandler{log.Handler()})
}

type traceIDHandler struct{ slog.Handler }

func (h traceIDHandler) Handle(ctx context.Context, r slog.Record) error {
	if span := trace.SpanContextFromContext(ctx); span.IsValid() {
		r = r.Clone()
		r.AddAttrs(slog.String("trace_id", span.TraceID().String()))
	}
	return h.Handler.Handle(ctx, r)
}

func (h traceIDHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return traceIDHandler{h.Handler.WithAttrs(attrs)}
}

func (h traceIDHandler) WithGroup(name string) slog.Handler {
	return traceIDHandler{h.Handler.WithGroup(name)}
}

// LogErrors sends the errors of OpenTelemetry, such as failed exports, to a logger at a limited
// rate. It applies to the whole process.
func LogErrors(log *slog.Logger) {
	log = ratelog.New(log)
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		log.Error("tracing error", "error", err)
	}))

	// OpenTelemetry reports bad settings as errors to its own logger. All its other lines have a
	// level below info. They are dropped, because they would flood the log at the level debug.
	otel.SetLogger(logr.FromSlogHandler(errorsOnly{log.With("library", "opentelemetry").Handler()}))
}

type errorsOnly struct{ slog.Handler }

func (h errorsOnly) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelError && h.Handler.Enabled(ctx, level)
}
