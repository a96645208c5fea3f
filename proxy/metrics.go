package proxy

import (
	"context"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	exporter "go.opentelemetry.io/otel/exporters/prometheus"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"

	"github.com/musterhq/muster/internal/metric"
)

// durationBuckets are in seconds.
var durationBuckets = []float64{0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10}

// metrics are those of the proxy, which describe what callers see, and those of the mesh, which describe tries and instances. The
// label service is empty for other hosts and for names that the registry does not know.
type metrics struct {
	handler http.Handler
	meters  *sdkmetric.MeterProvider // for the mesh

	requests, errors, tunnels *prometheus.CounterVec
	duration                  *prometheus.HistogramVec
}

func newMetrics(connections func() int, cacheAge func() time.Duration) (*metrics, error) {
	registry := prometheus.NewRegistry()
	reader, err := exporter.New(exporter.WithRegisterer(registry), exporter.WithNamespace("muster_proxy"),
		exporter.WithoutScopeInfo(), exporter.WithoutTargetInfo())
	if err != nil {
		return nil, err
	}
	registry.MustRegister(
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		metric.Gauge("muster_proxy_connections", "Open connections of callers.", nil, func() float64 { return float64(connections()) }),
		metric.Gauge("muster_proxy_cache_age_seconds", "Time since a node last confirmed the instances of the services in use.", nil,
			func() float64 { return cacheAge().Seconds() }),
	)
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return promauto.With(registry).NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	}
	return &metrics{
		handler: promhttp.HandlerFor(registry, promhttp.HandlerOpts{DisableCompression: true}),
		meters:  sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader)),

		requests: counter("muster_proxy_requests_total", "HTTP requests by the status that the caller got.", "service", "code"),
		errors:   counter("muster_proxy_errors_total", "Errors of the proxy itself, by their type in RFC 9209.", "service", "type"),
		tunnels:  counter("muster_proxy_tunnels_total", "TCP connections that the proxy has opened or tried to open for callers.", "service"),
		duration: promauto.With(registry).NewHistogramVec(prometheus.HistogramOpts{
			Name: "muster_proxy_request_duration_seconds", Help: "Time until the response headers, with all tries.", Buckets: durationBuckets,
		}, []string{"service"}),
	}, nil
}

// serve serves /metrics until ctx ends.
func (m *metrics) serve(ctx context.Context, l net.Listener) {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", m.handler)
	server := &http.Server{Handler: mux, ReadHeaderTimeout: headerTimeout}
	context.AfterFunc(ctx, func() { _ = server.Close() })
	_ = server.Serve(l)
}
