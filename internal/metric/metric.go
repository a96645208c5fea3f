// Package metric creates Prometheus metrics that read their values from callbacks.
package metric

import "github.com/prometheus/client_golang/prometheus"

// Gauge returns a gauge that calls value when it is collected.
func Gauge(name, help string, labels prometheus.Labels, value func() float64) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help, ConstLabels: labels}, value)
}

// Counter returns a counter that calls value when it is collected.
func Counter(name, help string, labels prometheus.Labels, value func() uint64) prometheus.Collector {
	return prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help, ConstLabels: labels},
		func() float64 { return float64(value()) })
}

// Bool returns 1 for true and 0 for false.
func Bool(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// Refusals returns the counter for one limit. The error of a refusal names the same limit;
// docs/reference/limits.md lists them all.
func Refusals(limit string, value func() uint64) prometheus.Collector {
	return Counter("muster_limit_exceeded_total", "Total number of requests and connections that this node rejected, "+
		"delayed or closed because a limit was exceeded.",
		prometheus.Labels{"limit": limit}, value)
}
