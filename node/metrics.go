package node

import (
	"math"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/internal/metric"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// Metrics returns the metrics of the limits, the state, the heartbeats and the leases.
func (n *Node) Metrics() []prometheus.Collector {
	return append(n.limits.metrics(),
		metric.Refusals("state", n.machine.CapacityRefusals),
		metric.Gauge("muster_registry_bytes", "Estimated memory of the instances and services.", nil,
			func() float64 { return float64(n.state().Size()) }),
		metric.Gauge("muster_registry_capacity_bytes",
			"Size at which the registry is full while this node is the leader.", nil,
			func() float64 { return float64(n.config.Memory.State()) }),
		metric.Gauge("muster_registry_instances", "Registered instances with any status.", nil,
			n.sumOverServices((*catalog.Service).Len)),
		metric.Gauge("muster_registry_services", "Services with at least one instance.", nil,
			n.sumOverServices(func(*catalog.Service) int { return 1 })),
		metric.Gauge("muster_applied_index", "Index of the last log entry that this node has applied.", nil,
			func() float64 { return float64(n.Applied()) }),
		metric.Gauge("muster_read_age_seconds",
			"How old the state of this node may be; +Inf until it has caught up.", nil,
			n.readAgeSeconds),
		metric.Gauge("muster_ready", "1 if this node knows a leader and has caught up with it.", nil,
			func() float64 { return metric.Bool(n.Ready() == nil) }),

		metric.Counter("muster_heartbeats_total", "Heartbeats that clients sent to this node.", nil,
			n.heartbeats.Received),
		metric.Counter("muster_heartbeat_requests_total",
			"Requests with heartbeats that this node sent to the leader.", nil,
			n.heartbeats.Requests),
		metric.Counter("muster_leases_expired_total", "Leases that expired while this node was the leader.", nil,
			func() uint64 { return n.leases.Stats().Expired }),
		metric.Counter("muster_leases_revived_total",
			"Expired leases that a heartbeat revived while this node was the leader.", nil,
			func() uint64 { return n.leases.Stats().Revived }),
		metric.Counter("muster_leases_deleted_total",
			"Instances deregistered after their lease expired while this node led.", nil,
			func() uint64 { return n.leases.Stats().Deregistered }),
		n.leaseGauge("running", func(s *catalog.Service) int { return s.Leases() - s.Expired() }),
		n.leaseGauge("expired", (*catalog.Service).Expired),
	)
}

func (n *Node) readAgeSeconds() float64 {
	age, known := n.log.Age()
	if !known {
		return math.Inf(1)
	}
	return age.Seconds()
}

func (n *Node) leaseGauge(state string, of func(*catalog.Service) int) prometheus.Collector {
	labels := prometheus.Labels{"state": state}
	return metric.Gauge("muster_leases", "Leases in the state of this node.", labels, n.sumOverServices(of))
}

// sumOverServices returns a function that adds up one number for each service.
// It skips the records of hosts.
func (n *Node) sumOverServices(of func(*catalog.Service) int) func() float64 {
	return func() (sum float64) {
		for service := range n.state().Services() {
			if service.Name() != registry.HostService {
				sum += float64(of(service))
			}
		}
		return sum
	}
}
