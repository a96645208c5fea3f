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

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/metric"
)

// durationBuckets are in seconds.
var durationBuckets = []float64{0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10}

// metrics are the metrics of a proxy. The label service is empty for other hosts and for names that
// the registry does not know.
//
// The metrics of the mesh are not exported: the SDK of OpenTelemetry would add 5% to the CPU time
// of a call, and 2 MiB of memory.
type metrics struct {
	handler http.Handler

	requests, retries, errors, tunnels, events *prometheus.CounterVec
	duration                                   *prometheus.HistogramVec
}

func newMetrics(c *client.Client, connections func() int, cacheAge func() time.Duration) *metrics {
	registry := prometheus.NewRegistry()
	registry.MustRegister(
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		metric.Gauge("muster_proxy_connections", "Open connections of callers.", nil, func() float64 {
			return float64(connections())
		}),
		metric.Gauge("muster_proxy_cache_age_seconds",
			"Time since a node last confirmed the instances of the services in use.", nil,
			func() float64 { return cacheAge().Seconds() }),
	)
	if c.Identity() != nil {
		registry.MustRegister(
			metric.Gauge("muster_proxy_certificate_expiry_time_seconds",
				"When the certificate of the identity expires, in seconds since 1970.", nil,
				func() float64 { return float64(max(0, c.IdentityStatus().ExpiresAt.Unix())) }),
			metric.Gauge("muster_proxy_certificate_renewal_failures",
				"Renewals of the certificate that have failed in a row.", nil,
				func() float64 { return float64(c.IdentityStatus().Failures) }),
		)
	}
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return promauto.With(registry).NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	}
	return &metrics{
		handler: promhttp.HandlerFor(registry, promhttp.HandlerOpts{DisableCompression: true}),

		requests: counter("muster_proxy_requests_total", "HTTP requests by the status that the caller got.",
			"service", "code"),
		retries: counter("muster_proxy_retries_total", "Tries of HTTP requests after the first one.", "service"),
		events: counter("muster_proxy_balancer_events_total", "New states of circuit breakers, and ejections.",
			"service", "event"),
		errors: counter("muster_proxy_errors_total", "Errors of the proxy itself, by their type in RFC 9209.",
			"service", "type"),
		tunnels: counter("muster_proxy_tunnels_total",
			"TCP connections that the proxy has opened or tried to open for callers.", "service"),
		duration: promauto.With(registry).NewHistogramVec(prometheus.HistogramOpts{
			Name: "muster_proxy_request_duration_seconds", Help: "Time until the response headers, with all tries.",
			Buckets: durationBuckets,
		}, []string{"service"}),
	}
}

// requestSeries are the series for the requests to a service that have one code.
type requestSeries struct {
	code     string
	requests prometheus.Counter
	duration prometheus.Observer
}

func (m *metrics) seriesOf(service, code string) *requestSeries {
	return &requestSeries{code, m.requests.WithLabelValues(service, code), m.duration.WithLabelValues(service)}
}

func (s *requestSeries) add(duration time.Duration) {
	s.requests.Inc()
	s.duration.Observe(duration.Seconds())
}

// countRequest counts a request. service is empty unless it has been admitted.
func (p *Proxy) countRequest(service, code string, duration time.Duration) {
	if service == "" {
		p.metrics.seriesOf(service, code).add(duration)
		return
	}
	// The service may have been forgotten during a long poll. Then nothing would remove its series.
	used := p.services.markUsed(service)
	series := used.series.Load()
	if series == nil || series.code != code { // Finding them by their labels is slow.
		series = p.metrics.seriesOf(service, code)
		used.series.Store(series)
	}
	series.add(duration)
}

// deleteService removes all series of a service.
func (m *metrics) deleteService(service string) {
	labels := prometheus.Labels{"service": service}
	for _, counter := range []*prometheus.CounterVec{m.requests, m.retries, m.errors, m.tunnels, m.events} {
		counter.DeletePartialMatch(labels)
	}
	m.duration.DeletePartialMatch(labels)
}

// serve serves /metrics until ctx ends.
func (m *metrics) serve(ctx context.Context, l net.Listener) {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", m.handler)
	server := &http.Server{Handler: mux, ReadHeaderTimeout: headerTimeout}
	context.AfterFunc(ctx, func() { _ = server.Close() })
	_ = server.Serve(l)
}
