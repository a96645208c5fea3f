package server

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/internal/metric"
	"github.com/musterhq/muster/store/history"
)

// registerMetrics registers the metrics of all parts except Raft, the HTTP API and DNS.
func (s *Server) registerMetrics() error {
	metrics := []prometheus.Collector{
		metric.Gauge("muster_build_info", "Always 1, labeled with the version that this node is running.",
			prometheus.Labels{"version": s.config.Version},
			func() float64 { return 1 }),
		metric.Gauge("muster_start_time_seconds", "Start time of this node, in seconds since the Unix epoch.", nil,
			func() float64 { return float64(s.member.StartedAt().UnixMilli()) / 1000 }),
		metric.Gauge("muster_is_leader", "Whether this node is the Raft leader (1) or not (0).", nil,
			func() float64 { return metric.Bool(s.member.IsLeader()) }),
		metric.Counter("muster_elections_total", "Number of leader changes seen by this node.", nil,
			s.member.Elections),
		metric.Gauge("muster_voters", "Number of voters in the cluster, including unreachable ones.", nil,
			func() float64 { return float64(len(s.member.Voters())) }),
		metric.Gauge("muster_failure_tolerance",
			"Number of voters that can fail without losing quorum, as seen by this node.", nil,
			func() float64 { return float64(s.member.View().FailureTolerance()) }),

		metric.Gauge("muster_disk_free_bytes", "Free space on the data directory's file system, in bytes.", nil,
			func() float64 { return float64(s.disk.Latest().Free) }),
		metric.Gauge("muster_disk_reserve_bytes",
			"Minimum free disk space that this node requires to accept writes, in bytes.", nil,
			func() float64 { return float64(s.disk.Latest().Reserve) }),
		metric.Gauge("muster_disk_low",
			"Whether this node is rejecting writes because its disk is nearly full (1) or not (0).", nil,
			func() float64 { return metric.Bool(s.disk.Latest().Low) }),
		metric.Gauge("muster_raft_log_bytes", "Total size of the entries in the Raft log, in bytes.", nil,
			func() float64 { return float64(s.member.LogBytes()) }),

		metric.Gauge("muster_state_hash_mismatches",
			"Number of voters whose state hash differed from this node's at the last comparison.", nil,
			func() float64 { return float64(s.stateChecker.disagreeing.Load()) }),
		metric.Gauge("muster_state_corrupted",
			"Whether corruption was detected in this node's state within the last hour (1) or not (0).", nil,
			func() float64 {
				return metric.Bool(s.machine.Healthy() != nil || time.Since(s.lastCorruption) < corruptionLimit)
			}),

		writesCollector{server: s},

		metric.Gauge("muster_checks_assigned", "Number of health checks assigned to this node.", nil,
			func() float64 { return float64(s.checker.Stats().Assigned) }),
		metric.Gauge("muster_checks_running", "Number of health checks in flight on this node.", nil,
			func() float64 { return float64(s.checker.Stats().Running) }),
		metric.Gauge("muster_checks_waiting",
			"Number of health checks waiting to run because the concurrency limit has been reached.", nil,
			func() float64 { return float64(s.checker.Stats().Waiting) }),
		metric.Counter("muster_check_reports_total",
			"Number of health check status changes that this node reported to the leader.", nil,
			s.checker.Reports),
		metric.Counter("muster_check_confirmations_total",
			"Number of health check failures that this node asked other nodes to confirm.", nil,
			s.checker.Confirmations),
		metric.Gauge("muster_check_isolated",
			"Whether this node appears to be isolated (1) or not (0). "+
				"A node is isolated if it cannot reach several instances that other nodes can reach.", nil,
			func() float64 { return metric.Bool(s.checker.Isolated()) }),
		metric.Counter("muster_check_status_changes_total",
			"Number of health check status changes that this node committed while it was the leader.", nil,
			s.evaluator.Changes),
		metric.Counter("muster_check_preserved_total",
			"Number of health check timeouts ignored because too many checks timed out at once.", nil,
			s.evaluator.Preserved),
		metric.Counter("muster_check_damped_total",
			"Number of health check results suppressed by flap damping.", nil,
			s.evaluator.Damped),
		metric.Refusals("check_rate", s.checker.Delayed),
	}

	for _, outcome := range probe.Outcomes {
		labels := prometheus.Labels{"result": outcome.String()}
		metrics = append(metrics, metric.Counter("muster_checks_total",
			"Number of health checks run by this node, by result.", labels,
			func() uint64 { return s.checker.Outcomes(outcome) }))
	}
	for to := range history.NumConditions {
		for cause := history.CauseCode(1); cause < history.NumCauses; cause++ {
			labels := prometheus.Labels{"to": to.String(), "cause": cause.String()}
			metrics = append(metrics, metric.Counter("muster_instance_transitions_total",
				"Number of instance state transitions. All nodes count the same transitions.", labels,
				func() uint64 { return s.machine.TransitionCount(to, cause) }))
		}
	}
	for limit, count := range s.member.Refusals() {
		metrics = append(metrics, metric.Refusals(limit, count))
	}

	var errs []error
	for _, m := range slices.Concat(metrics, s.certificateMetrics(), s.node.Metrics()) {
		errs = append(errs, s.config.Metrics.Register(m))
	}
	return errors.Join(errs...)
}

// writesCollector tells whether writes can succeed.
// The label has the code of the reason, so that an alarm shows it.
type writesCollector struct{ server *Server }

var writesDesc = prometheus.NewDesc("muster_writes_available",
	"Whether writes through this node can succeed (1) or not (0). "+
		"If they cannot, the reason label contains the error code.",
	[]string{"reason"}, nil)

// Describe implements [prometheus.Collector].
func (writesCollector) Describe(descs chan<- *prometheus.Desc) { descs <- writesDesc }

// Collect implements [prometheus.Collector].
func (c writesCollector) Collect(metrics chan<- prometheus.Metric) {
	reason := ""
	err := c.server.writeError()
	if err != nil {
		reason = string(api.ErrorCode(err))
	}
	metrics <- prometheus.MustNewConstMetric(writesDesc, prometheus.GaugeValue, metric.Bool(err == nil), reason)
}

func (s *Server) certificateMetrics() []prometheus.Collector {
	if s.tls == nil {
		return nil
	}
	const name = "muster_certificate_expiry_time_seconds"
	const help = "Expiry time of a certificate in use, in seconds since the Unix epoch."
	return []prometheus.Collector{
		metric.Gauge(name, help, prometheus.Labels{"certificate": "node"},
			func() float64 { return float64(s.tls.Status().ExpiresAt.Unix()) }),
		metric.Gauge(name, help, prometheus.Labels{"certificate": "ca"},
			func() float64 { return float64(s.tls.Status().CAExpiresAt.Unix()) }),
		servicesCAMetric{dir: s.tls},
	}
}

// servicesCAMetric has a value only while the node has a CA for services.
type servicesCAMetric struct{ dir *auth.NodeDir }

var servicesCAExpiry = prometheus.NewDesc("muster_services_ca_expiry_time_seconds",
	"Expiry time of the CA that signs service certificates, in seconds since the Unix epoch. "+
		"The issuer label is this CA's fingerprint, and the trusted label lists the fingerprints of the trusted CAs.",
	[]string{"issuer", "trusted"}, nil)

func (servicesCAMetric) Describe(out chan<- *prometheus.Desc) { out <- servicesCAExpiry }

func (m servicesCAMetric) Collect(out chan<- prometheus.Metric) {
	ca := m.dir.Status().Services
	if ca == nil {
		return
	}
	expiry := float64(ca.ExpiresAt.Unix())
	trusted := strings.Join(ca.Trusted, ",")
	out <- prometheus.MustNewConstMetric(servicesCAExpiry, prometheus.GaugeValue, expiry, ca.Issuer, trusted)
}
