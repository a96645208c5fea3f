package node

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/internal/metric"
)

// Metrics returns the metrics of the state, the heartbeats and the leases.
func (n *Node) Metrics() []prometheus.Collector {
	return []prometheus.Collector{
		metric.Gauge("muster_registry_instances", "Registered instances with any status.", nil,
			func() float64 { return float64(n.state().Len()) }),
		metric.Gauge("muster_registry_services", "Services with at least one instance.", nil,
			func() float64 { return float64(len(slices.Collect(n.state().Services()))) }),
		metric.Gauge("muster_applied_index", "Index of the last log entry that this node has applied.", nil,
			func() float64 { return float64(n.Applied()) }),
		metric.Gauge("muster_read_age_seconds", "How old the state of this node may be.", nil, func() float64 {
			age, _ := n.freshness()
			return age.Seconds()
		}),
		metric.Gauge("muster_ready", "1 if this node knows a leader and has caught up with it.", nil,
			func() float64 { return metric.Bool(n.Ready() == nil) }),

		metric.Counter("muster_heartbeats_total", "Heartbeats that clients sent to this node.", nil, n.heartbeats.Received),
		metric.Counter("muster_heartbeat_requests_total", "Requests with heartbeats that this node sent to the leader.", nil,
			n.heartbeats.Requests),
		metric.Counter("muster_leases_expired_total", "Leases that expired while this node was the leader.", nil,
			func() uint64 { return n.leases.Stats().Expired }),
		metric.Counter("muster_leases_revived_total", "Expired leases that a heartbeat revived while this node was the leader.", nil,
			func() uint64 { return n.leases.Stats().Revived }),
		metric.Counter("muster_leases_deleted_total", "Instances deregistered after their lease expired while this node led.", nil,
			func() uint64 { return n.leases.Stats().Deregistered }),
		leaseCollector{n},
	}
}

// leaseCollector counts the leases in the state when the metrics are read.
type leaseCollector struct{ node *Node }

var leasesDesc = prometheus.NewDesc("muster_leases", "Leases in the state of this node.", []string{"state"}, nil)

// Describe implements [prometheus.Collector].
func (leaseCollector) Describe(descs chan<- *prometheus.Desc) { descs <- leasesDesc }

// Collect implements [prometheus.Collector].
func (c leaseCollector) Collect(metrics chan<- prometheus.Metric) {
	var running, expired float64
	for service := range c.node.state().Services() {
		for i := range service.Instances() {
			switch {
			case i.Lease == nil:
			case i.Expired:
				expired++
			default:
				running++
			}
		}
	}
	metrics <- prometheus.MustNewConstMetric(leasesDesc, prometheus.GaugeValue, running, "running")
	metrics <- prometheus.MustNewConstMetric(leasesDesc, prometheus.GaugeValue, expired, "expired")
}
