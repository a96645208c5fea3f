package cluster

import (
	"errors"
	"fmt"
	"time"

	armon "github.com/armon/go-metrics"
	armonsink "github.com/armon/go-metrics/prometheus"
	metrics "github.com/hashicorp/go-metrics"
	sink "github.com/hashicorp/go-metrics/prometheus"
	"github.com/prometheus/client_golang/prometheus"
)

// metricExpiration is how long a metric of Raft is exported after its last update.
const metricExpiration = time.Minute

// ExportRaftMetrics exports the metrics of Raft, its log store and memberlist, whose names begin with muster_raft and
// muster_memberlist. The libraries have one destination per process, so several nodes in one process share the metrics.
func ExportRaftMetrics(to prometheus.Registerer) error {
	// Raft and memberlist report to hashicorp/go-metrics, and raft-boltdb v2.3.0 to its predecessor armon/go-metrics.
	raftSink, raftErr := sink.NewPrometheusSinkFrom(sink.PrometheusOpts{Name: "raft", Registerer: to, Expiration: metricExpiration})
	logSink, logErr := armonsink.NewPrometheusSinkFrom(armonsink.PrometheusOpts{Name: "log", Registerer: to, Expiration: metricExpiration})
	if err := errors.Join(raftErr, logErr); err != nil {
		return fmt.Errorf("export the metrics of Raft: %w", err)
	}
	_, raftErr = metrics.NewGlobal(&metrics.Config{ServiceName: "muster", TimerGranularity: time.Millisecond, FilterDefault: true}, raftSink)
	_, logErr = armon.NewGlobal(&armon.Config{ServiceName: "muster", TimerGranularity: time.Millisecond, FilterDefault: true}, logSink)
	return errors.Join(raftErr, logErr)
}
