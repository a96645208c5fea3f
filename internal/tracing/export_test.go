package tracing

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"go.opentelemetry.io/otel"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
)

func TestSettings(t *testing.T) {
	const endpoint = "EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:1 "
	for _, test := range []struct {
		variables string // without OTEL_
		on        bool
		err       string
	}{
		{variables: ""},
		{variables: "SERVICE_NAME=a TRACES_SAMPLER=unused"},
		{variables: endpoint + "SDK_DISABLED=true"},
		{variables: endpoint + "TRACES_EXPORTER=none"},
		{variables: endpoint, on: true},
		{variables: "TRACES_EXPORTER=otlp", on: true},
		{variables: "EXPORTER_OTLP_TRACES_ENDPOINT=https://127.0.0.1:1/x EXPORTER_OTLP_PROTOCOL=grpc", on: true},
		{variables: endpoint + "TRACES_SAMPLER=parentbased_traceidratio TRACES_SAMPLER_ARG=0.5", on: true},
		{variables: "TRACES_EXPORTER=console,OTLP", on: true, err: "exporter=console"},
		{variables: "TRACES_EXPORTER=zipkin", err: "OTEL_TRACES_EXPORTER"},
		{variables: "EXPORTER_OTLP_ENDPOINT=localhost:4318", err: "OTEL_EXPORTER_OTLP_ENDPOINT must be an http://"},
		{variables: endpoint + "EXPORTER_OTLP_TRACES_PROTOCOL=http/json", err: "OTEL_EXPORTER_OTLP_TRACES_PROTOCOL"},
		{variables: endpoint + "TRACES_SAMPLER=ratio", err: "OTEL_TRACES_SAMPLER:"},
		{variables: endpoint + "TRACES_SAMPLER=traceidratio TRACES_SAMPLER_ARG=5", err: "OTEL_TRACES_SAMPLER_ARG"},
		{variables: endpoint + "RESOURCE_ATTRIBUTES=zone", err: "OTEL_RESOURCE_ATTRIBUTES"},
	} {
		t.Run(test.variables, func(t *testing.T) {
			for variable := range strings.FieldsSeq(test.variables) {
				name, value, _ := strings.Cut(variable, "=")
				t.Setenv("OTEL_"+name, value)
			}
			var out bytes.Buffer
			provider, stop := Start(t.Context(), slog.New(slog.NewTextHandler(&out, nil)), "test")
			defer stop()
			log := out.String()
			if (provider != nil) != test.on || (log != "") != (test.err != "") || !strings.Contains(log, test.err) {
				t.Errorf("got provider %v and log %q, want on = %v and %q", provider, log, test.on, test.err)
			}
		})
	}
}

func TestExporterThatIsOffServesOtherProcessors(t *testing.T) {
	var off *Exporter
	defer off.Close(t.Context())
	if provider := off.Provider("orders", "o1"); provider != nil {
		t.Errorf("got %v, want no provider", provider)
	}
	t.Setenv("OTEL_SERVICE_NAME", "other")
	t.Setenv("OTEL_SDK_DISABLED", "true")
	recorder := tracetest.NewSpanRecorder()
	_, s := off.Provider("orders", "o1", recorder).Tracer("test").Start(t.Context(), "call")
	s.End()
	if ended := recorder.Ended(); len(ended) != 1 ||
		!strings.Contains(ended[0].Resource().String(), "service.name=orders") {
		t.Errorf("got %v, want one span of orders", ended)
	}
}

func TestLogLinesHaveTheTraceID(t *testing.T) {
	var out bytes.Buffer
	log := WithTraceID(slog.New(slog.NewTextHandler(&out, nil))).With("node", "n1")
	ctx, s := sdktrace.NewTracerProvider().Tracer("test").Start(t.Context(), "call")
	log.InfoContext(t.Context(), "untraced")
	log.InfoContext(ctx, "traced")
	want := "msg=traced node=n1 trace_id=" + s.SpanContext().TraceID().String()
	if got := out.String(); !strings.Contains(got, want) || strings.Count(got, "trace_id") != 1 {
		t.Errorf("got\n%swant only one line with a trace ID: %s", got, want)
	}
}

func TestErrorsAreLoggedAtALimitedRate(t *testing.T) {
	var out bytes.Buffer
	log := slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelDebug}))
	t.Setenv("OTEL_TRACES_EXPORTER", "otlp")
	t.Setenv("OTEL_EXPORTER_OTLP_TIMEOUT", "5s")
	_, stop := Start(t.Context(), log, "test")
	stop()
	if got := out.String(); !strings.Contains(got, "OTLP_TIMEOUT") || strings.Contains(got, "level=DEBUG") {
		t.Errorf("got\n%swant only an error about the timeout", got)
	}
	synctest.Test(t, func(t *testing.T) {
		LogErrors(log)
		for range 1000 {
			otel.Handle(errors.New("refused"))
		}
		if lines := strings.Count(out.String(), "error=refused"); lines == 0 || lines > 100 {
			t.Errorf("got %d lines for 1,000 errors, want some", lines)
		}
	})
}
