package otlp_test

import (
	"log/slog"
	"testing"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"

	"github.com/musterhq/muster/internal/tracing"
	"github.com/musterhq/muster/test/otlp"
)

func TestExportWithBothProtocols(t *testing.T) {
	for _, protocol := range []string{"http/protobuf", "grpc"} {
		t.Run(protocol, func(t *testing.T) {
			receiver := otlp.Start(t)
			t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", receiver.URL)
			t.Setenv("OTEL_EXPORTER_OTLP_PROTOCOL", protocol)
			instance := attribute.String("service.instance.id", "a")
			provider, stop := tracing.Start(t.Context(), slog.Default(), "shop", instance)
			ctx, parent := provider.Tracer("test").Start(t.Context(), "parent")
			_, child := provider.Tracer("test").Start(ctx, "child")
			child.SetAttributes(attribute.Int("n", 7), attribute.String("path", "invalid UTF-8: \xff"))
			child.SetStatus(codes.Error, "refused \xff")
			child.End()
			parent.End()
			stop()

			spans := receiver.Trace(parent.SpanContext().TraceID().String())
			if len(spans) != 2 || !otlp.Connected(spans) || otlp.Connected(append(spans, otlp.Span{ID: "other"})) {
				t.Fatalf("got %+v, want a parent and its child", spans)
			}
			if s := spans[1]; s.Name != "child" || s.Service != "shop" || s.Instance != "a" ||
				s.Attributes["n"] != "7" || !s.Failed {
				t.Errorf("got %+v, want the failed child of the instance a of shop, with n=7", s)
			}
		})
	}
}
