package cluster

import (
	"errors"
	"fmt"
	"time"

	metrics "github.com/hashicorp/go-metrics"
	"github.com/prometheus/client_golang/prometheus"
)

// ExportRaftMetrics exports a selection of what Raft, its log store and memberlist measure, as
// metrics whose names begin with muster_raft and muster_gossip. The libraries have one destination
// per process, so several nodes in one process share the metrics.
//
// The Prometheus sink of go-metrics is not used: it has times in milliseconds and in summaries,
// which can't be added up over nodes, and it forgets a counter that does not change.
func ExportRaftMetrics(to prometheus.Registerer) error {
	buckets := []float64{.0001, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 5, 15, 60}
	var errs []error
	histogram := func(name, help string) func(float64) {
		h := prometheus.NewHistogram(prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets})
		errs = append(errs, to.Register(h))
		return h.Observe
	}
	counter := func(name, help string) func(float64) {
		c := prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
		errs = append(errs, to.Register(c))
		return c.Add
	}
	gauge := func(name, help string) func(float64) {
		g := prometheus.NewGauge(prometheus.GaugeOpts{Name: name, Help: help})
		errs = append(errs, to.Register(g))
		return g.Set
	}

	selected := libraryMetrics{
		{"raft", "commitTime"}: histogram("muster_raft_commit_duration_seconds",
			"Time to commit a log entry to a quorum, measured on the leader."),
		{"raft", "boltdb", "storeLogs"}: histogram("muster_raft_log_write_duration_seconds",
			"Time to write and sync log entries to this node's disk."),
		{"raft", "replication", "appendEntries", "rpc"}: histogram("muster_raft_replication_duration_seconds",
			"Round-trip time of AppendEntries requests to followers, including empty requests."),
		{"raft", "fsm", "applyBatch"}: histogram("muster_raft_apply_duration_seconds",
			"Time to apply a batch of committed log entries to the state machine."),
		{"raft", "snapshot", "persist"}: histogram("muster_raft_snapshot_duration_seconds",
			"Time to write a Raft snapshot."),
		{"raft", "replication", "installSnapshot"}: histogram("muster_raft_snapshot_send_duration_seconds",
			"Time to send a Raft snapshot to a follower that is too far behind to catch up from the log."),
		{"raft", "transition", "heartbeat_timeout"}: counter("muster_raft_heartbeat_timeouts_total",
			"Number of times this node became a candidate after a leader heartbeat timeout."),
		{"raft", "transition", "leader_lease_timeout"}: counter("muster_raft_leader_lease_timeouts_total",
			"Number of times this node stepped down as leader because it could not reach a quorum."),
		{"memberlist", "msg", "suspect"}: counter("muster_gossip_suspicions_total",
			"Number of times this node marked another node as suspect."),
		{"memberlist", "health", "score"}: gauge("muster_gossip_health_score",
			"Gossip health of this node, from 0 (healthy) to 7 (slow or partitioned)."),
	}

	config := &metrics.Config{TimerGranularity: time.Second, FilterDefault: true}
	_, err := metrics.NewGlobal(config, &raftSink{selected: selected})
	if err := errors.Join(append(errs, err)...); err != nil {
		return fmt.Errorf("register Raft metrics: %w", err)
	}
	return nil
}

// libraryMetrics maps the key of a library's metric to the function that records a value. Other
// keys are ignored, and so are labels: they have the Raft ids of nodes, which change over time.
type libraryMetrics map[[4]string]func(float64)

func (m libraryMetrics) record(key []string, value float32) {
	var parts [4]string // Joining the key would allocate memory for each value.
	if copy(parts[:], key) == len(key) && m[parts] != nil {
		m[parts](float64(value))
	}
}

// raftSink receives the values of Raft, its log store and memberlist.
// go-metrics calls only the methods with labels.
type raftSink struct {
	metrics.BlackholeSink
	selected libraryMetrics
}

func (s *raftSink) AddSampleWithLabels(key []string, value float32, _ []metrics.Label) {
	s.selected.record(key, value)
}

func (s *raftSink) IncrCounterWithLabels(key []string, value float32, _ []metrics.Label) {
	s.selected.record(key, value)
}

func (s *raftSink) SetGaugeWithLabels(key []string, value float32, _ []metrics.Label) {
	s.selected.record(key, value)
}
