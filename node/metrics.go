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
		metric.Gauge("muster_registry_bytes", "Estimated memory used by instances and services, in bytes.", nil,
			func() float64 { return float64(n.state().Size()) }),
		metric.Gauge("muster_registry_capacity_bytes",
			"Maximum registry size in bytes, enforced while this node is the leader.", nil,
			func() float64 { return float64(n.config.Memory.State()) }),
		metric.Gauge("muster_registry_instances", "Number of registered instances, regardless of status.", nil,
			n.sumOverServices((*catalog.Service).Len)),
		metric.Gauge("muster_registry_services", "Number of services with at least one instance.", nil,
			n.sumOverServices(func(*catalog.Service) int { return 1 })),
		metric.Gauge("muster_applied_index", "Index of the last log entry that this node has applied.", nil,
			func() float64 { return float64(n.Applied()) }),
		metric.Gauge("muster_read_age_seconds",
			"Upper bound on the staleness of this node's state, or +Inf until the node has caught up.", nil,
			n.readAgeSeconds),
		metric.Gauge("muster_ready", "1 if this node has a leader and has caught up with it, 0 otherwise.", nil,
			func() float64 { return metric.Bool(n.Ready() == nil) }),

		metric.Counter("muster_heartbeats_total", "Total number of heartbeats received from clients.", nil,
			n.heartbeats.Received),
		metric.Counter("muster_heartbeat_forwards_total",
			"Total number of heartbeat requests that this node sent to the leader.", nil,
			n.heartbeats.Requests),
		metric.Counter("muster_call_records_dropped_total",
			"Total number of call statistics that this node dropped from its displays for lack of room.", nil,
			n.callMonitor.Dropped),
		metric.Counter("muster_leases_expired_total", "Total number of leases that expired while this node "+
			"was the leader.", nil,
			func() uint64 { return n.leases.Stats().Expired }),
		metric.Counter("muster_leases_revived_total",
			"Total number of expired leases revived by a heartbeat while this node was the leader.", nil,
			func() uint64 { return n.leases.Stats().Revived }),
		metric.Counter("muster_leases_deleted_total",
			"Total number of instances deregistered due to lease expiry while this node was the leader.", nil,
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
	return metric.Gauge("muster_leases", "Number of leases known to this node, by state.",
		labels, n.sumOverServices(of))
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
