package http

import (
	"fmt"
	nethttp "net/http"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/api"
)

// metrics are the metrics of the requests. Their labels never have values that clients can choose,
// such as service names.
type metrics struct {
	requests *prometheus.CounterVec
	duration *prometheus.HistogramVec
	inFlight prometheus.Gauge
	streams  prometheus.Gauge
	events   *prometheus.CounterVec
}

func newMetrics(registerer prometheus.Registerer) (*metrics, error) {
	m := &metrics{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_http_requests_total",
			Help: "Total number of HTTP requests by route, method and status code.",
		}, []string{"route", "method", "code"}),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "muster_http_request_duration_seconds",
			Help:    "Duration of HTTP requests by route and method, excluding watches, long polls and drains.",
			Buckets: []float64{.0001, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 5, 15, 60},
		}, []string{"route", "method"}),
		inFlight: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "muster_http_requests_in_flight",
			Help: "Number of HTTP requests currently being served.",
		}),
		streams: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "muster_watch_streams",
			Help: "Number of open watch streams.",
		}),
		events: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_watch_events_total",
			Help: "Total number of events sent on watch streams, by type.",
		}, []string{"event"}),
	}
	// Export this counter as 0, because Prometheus sees the first of these rare events only as an
	// increase from 0.
	m.events.WithLabelValues(string(api.EventReset))

	for _, c := range []prometheus.Collector{m.requests, m.duration, m.inFlight, m.streams, m.events} {
		if err := registerer.Register(c); err != nil {
			return nil, fmt.Errorf("http: register metrics: %w", err)
		}
	}
	return m, nil
}

func (m *metrics) observe(w *response, r *nethttp.Request, duration time.Duration) {
	method := methodLabel(r.Method)
	m.requests.WithLabelValues(w.route, method, strconv.Itoa(w.status)).Inc()
	if !waitsForOthers(w, r) {
		m.duration.WithLabelValues(w.route, method).Observe(duration.Seconds())
	}
}

// waitsForOthers reports whether a request is a watch, a long poll, a blocking query of Consul's
// API or a drain. These take long even on a fast node, and would hide the latency of other
// requests.
func waitsForOthers(w *response, r *nethttp.Request) bool {
	for parameter := range strings.SplitSeq(r.URL.RawQuery, "&") {
		name, _, _ := strings.Cut(parameter, "=")
		switch name {
		case api.ParamIndex, api.ParamDrain, "hash":
			return true
		}
	}
	return w.route == "watch"
}

// methodLabel replaces unknown methods, because each would create a new time series.
func methodLabel(method string) string {
	switch method {
	case nethttp.MethodGet, nethttp.MethodHead, nethttp.MethodPost, nethttp.MethodPut, nethttp.MethodDelete:
		return method
	default:
		return "other"
	}
}

func (h *handler) showMetrics(w *response, r *nethttp.Request) error {
	const memory = 1 << 20 // to collect and compress the metrics
	if err := h.node.AuthorizeMetrics(w.caller); err != nil {
		return err
	}
	if err := w.caller.Reserve(nil, memory); err != nil {
		return err
	}
	h.metricsHandler.ServeHTTP(w, r)
	return nil
}
