// Package tracing exports a process's spans over OTLP, as configured by the standard OpenTelemetry
// environment variables, and adds trace IDs to log records. Because it links in the exporters, only
// commands should import it.
package tracing

import (
	"context"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"
)

// flushTime limits how long a process that exits waits for the collector.
const flushTime = 2 * time.Second

// Start returns a provider that exports spans in the background, or nil if the environment does not
// ask for traces. OTEL_SERVICE_NAME replaces the name of the service. The caller must call stop,
// which exports the remaining spans for up to 2 s.
//
// Problems are logged as by [Open].
func Start(
	ctx context.Context,
	log *slog.Logger,
	service string,
	attrs ...attribute.KeyValue,
) (provider trace.TracerProvider, stop func()) {
	e := Open(ctx, log)
	if e == nil {
		return nil, func() {}
	}
	serviceName := []attribute.KeyValue{semconv.ServiceName(service)}
	provider = newProvider(slices.Concat(serviceName, attrs, e.attributes), e.batcher)
	return provider, func() { e.Close(ctx) }
}

// Exporter exports the spans of several services that run in one process.
// Nil is an exporter that is off.
type Exporter struct {
	attributes []attribute.KeyValue // from the environment
	batcher    sdktrace.SpanProcessor
}

// Open returns an exporter that runs until [Exporter.Close], or nil if the environment does not ask
// for traces. From then on, log gets the errors of OpenTelemetry in the whole process.
//
// A variable with a bad value is logged, and turns the traces off. It is no error, because such
// variables are often set for a whole machine or pod, and are meant for other programs.
func Open(ctx context.Context, log *slog.Logger) *Exporter {
	LogErrors(log)
	e, err := open(ctx, log)
	if err != nil {
		log.WarnContext(ctx, "tracing is disabled", "error", err)
	}
	return e
}

func open(ctx context.Context, log *slog.Logger) (*Exporter, error) {
	if !isRequested(ctx, log) {
		return nil, nil
	}
	exporter, err := newExporter(ctx)
	if err != nil {
		return nil, err
	}
	source, err := resource.New(ctx, resource.WithTelemetrySDK(), resource.WithFromEnv())
	if err != nil {
		_ = exporter.Shutdown(ctx)
		return nil, fmt.Errorf("invalid OTEL_RESOURCE_ATTRIBUTES (expected key=value,key=value): %w", err)
	}
	// If its queue is full, the batcher drops spans. So a collector that is down delays no request.
	return &Exporter{attributes: source.Attributes(), batcher: sdktrace.NewBatchSpanProcessor(exporter)}, nil
}

// Provider returns a provider for one instance of a service, whatever OTEL_SERVICE_NAME says. Its
// spans go to the exporter, and to the other processors. If e is nil and there are no other
// processors, Provider returns nil.
func (e *Exporter) Provider(service, instance string, others ...sdktrace.SpanProcessor) trace.TracerProvider {
	names := []attribute.KeyValue{semconv.ServiceName(service), semconv.ServiceInstanceID(instance)}
	switch {
	case e != nil:
		return newProvider(slices.Concat(e.attributes, names), append(others, e.batcher)...)
	case len(others) > 0:
		return newProvider(names, others...)
	}
	return nil
}

// Close exports the remaining spans for up to 2 s, even if ctx has ended.
func (e *Exporter) Close(ctx context.Context) {
	if e == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushTime)
	defer cancel()
	if err := e.batcher.Shutdown(ctx); err != nil {
		otel.Handle(fmt.Errorf("failed to flush remaining spans to the collector within %s: %w", flushTime, err))
	}
}

// newProvider returns a provider for a resource.
// Of attributes with the same key, the last one counts.
func newProvider(attributes []attribute.KeyValue, processors ...sdktrace.SpanProcessor) trace.TracerProvider {
	options := []sdktrace.TracerProviderOption{sdktrace.WithResource(resource.NewSchemaless(attributes...))}
	for _, p := range processors {
		options = append(options, sdktrace.WithSpanProcessor(p))
	}
	return sdktrace.NewTracerProvider(options...)
}

// isRequested reports whether the environment asks for traces over OTLP. It logs the other exporters
// in the list OTEL_TRACES_EXPORTER.
func isRequested(ctx context.Context, log *slog.Logger) bool {
	if strings.EqualFold(os.Getenv("OTEL_SDK_DISABLED"), "true") {
		return false
	}
	names := strings.Fields(strings.ReplaceAll(strings.ToLower(os.Getenv("OTEL_TRACES_EXPORTER")), ",", " "))
	if len(names) == 0 {
		_, endpoint := otlpSetting("ENDPOINT")
		return endpoint != ""
	}
	for _, name := range names {
		if name != "otlp" && name != "none" {
			log.WarnContext(ctx, "ignoring unsupported exporter in OTEL_TRACES_EXPORTER", "exporter", name,
				"hint", "only otlp and none are supported")
		}
	}
	return slices.Contains(names, "otlp") && !slices.Contains(names, "none")
}

func newExporter(ctx context.Context) (sdktrace.SpanExporter, error) {
	if err := checkEndpoint(); err != nil {
		return nil, err
	}
	if err := checkSampler(); err != nil {
		return nil, err
	}

	variable, protocol := otlpSetting("PROTOCOL")
	switch protocol {
	case "", "http/protobuf":
		return otlptracehttp.New(ctx)
	case "grpc":
		return otlptracegrpc.New(ctx)
	default:
		return nil, fmt.Errorf("%s: %q is not supported; use http/protobuf or grpc", variable, protocol)
	}
}

// otlpSetting returns the variable for traces if it is set, and otherwise the one for all signals.
func otlpSetting(name string) (variable, value string) {
	variable = "OTEL_EXPORTER_OTLP_TRACES_" + name
	if os.Getenv(variable) == "" {
		variable = "OTEL_EXPORTER_OTLP_" + name
	}
	return variable, strings.TrimSpace(os.Getenv(variable))
}

// checkEndpoint refuses an endpoint without a scheme, for which the exporter would send to no host.
// The error does not repeat the value, because a URL may have a password.
func checkEndpoint() error {
	variable, endpoint := otlpSetting("ENDPOINT")
	if endpoint == "" || isCollectorURL(endpoint) {
		return nil
	}
	return fmt.Errorf("%s must be an http:// or https:// URL, such as http://localhost:4318", variable)
}

func isCollectorURL(endpoint string) bool {
	u, err := url.Parse(endpoint)
	if err != nil {
		return false
	}
	switch u.Scheme {
	case "http", "https":
		return u.Host != ""
	case "unix":
		return true
	default:
		return false
	}
}

// checkSampler refuses invalid settings of the sampler, because OpenTelemetry would fall back to
// recording every trace.
func checkSampler() error {
	name := strings.ToLower(strings.TrimSpace(os.Getenv("OTEL_TRACES_SAMPLER")))
	base := strings.TrimPrefix(name, "parentbased_")
	if name != "" && !slices.Contains([]string{"always_on", "always_off", "traceidratio"}, base) {
		return fmt.Errorf("OTEL_TRACES_SAMPLER: %q is not supported; "+
			"use always_on, always_off or traceidratio, optionally prefixed with parentbased_", name)
	}

	arg := strings.TrimSpace(os.Getenv("OTEL_TRACES_SAMPLER_ARG"))
	if base == "traceidratio" && arg != "" {
		ratio, err := strconv.ParseFloat(arg, 64)
		outOfRange := ratio < 0 || ratio > 1
		if err != nil || outOfRange {
			return fmt.Errorf("invalid OTEL_TRACES_SAMPLER_ARG %q: must be a number between 0 and 1, such as 0.01", arg)
		}
	}
	return nil
}
