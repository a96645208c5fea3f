package parity

import (
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/test/testcluster"
)

var (
	spans  = tracetest.NewSpanRecorder()
	meters = sdkmetric.NewManualReader()
)

// TestMain installs only the global providers. The guide promises that no propagator and no option
// is necessary.
func TestMain(m *testing.M) {
	otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans)))
	otel.SetMeterProvider(sdkmetric.NewMeterProvider(sdkmetric.WithReader(meters)))
	slog.SetLogLoggerLevel(slog.LevelError)
	m.Run()
}

// kindsBelow returns the kinds of the ended spans below a span. Each kind is followed by those of
// its children, and siblings are separated by commas. The SDK's requests to the registry are left
// out.
func kindsBelow(parent trace.SpanContext) string {
	var children []string
	for _, s := range spans.Ended() {
		isChild := s.Parent().SpanID() == parent.SpanID() && s.SpanContext().TraceID() == parent.TraceID()
		if isChild && !strings.HasPrefix(s.Name(), "muster.") {
			children = append(children, strings.TrimSpace(s.SpanKind().String()+" "+kindsBelow(s.SpanContext())))
		}
	}
	return strings.Join(children, ", ")
}

// metric names a series of the SDK, and the proxy's series with the same meaning.
type metric struct {
	sdk       string
	attribute attribute.KeyValue // It selects among the SDK's series, unless it is zero.

	proxy, label string
}

type sdkMetrics struct{ service *service }

func (c sdkMetrics) measure(m metric) (sum float64) {
	var all metricdata.ResourceMetrics
	c.service.must(meters.Collect(c.service.Context(), &all))
	for _, scope := range all.ScopeMetrics {
		for _, found := range scope.Metrics {
			if found.Name != m.sdk {
				continue
			}
			for _, point := range pointsOf(found.Data) {
				attributes := point.Attributes.ToSlice()
				isSelected := !m.attribute.Valid() || slices.Contains(attributes, m.attribute)
				if isSelected && slices.Contains(attributes, attribute.String("muster.service", c.service.name)) {
					sum += float64(point.Value)
				}
			}
		}
	}
	return sum
}

func pointsOf(data metricdata.Aggregation) []metricdata.DataPoint[int64] {
	if gauge, ok := data.(metricdata.Gauge[int64]); ok {
		return gauge.DataPoints
	}
	return data.(metricdata.Sum[int64]).DataPoints
}

type proxyMetrics struct {
	service *service
	address string
}

func (c proxyMetrics) measure(m metric) float64 {
	response, err := testcluster.Get(c.service.Context(), "http://"+c.address+"/metrics")
	c.service.must(err)
	series := fmt.Sprintf("%s{%s,service=%q} ", m.proxy, m.label, c.service.name)
	for line := range strings.Lines(string(response.Body)) {
		if text, ok := strings.CutPrefix(line, series); ok {
			value, err := strconv.ParseFloat(strings.TrimSpace(text), 64)
			c.service.must(err)
			return value
		}
	}
	return 0
}
