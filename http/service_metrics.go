package http

import (
	"bytes"
	"context"
	nethttp "net/http"
	"slices"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/condition"
	"github.com/musterhq/muster/registry"
)

const (
	// removedServiceTime is how long the instances of a service are shown after its last one was
	// deregistered. A sync can't tell whether that was on purpose, so an alert must be able to fire.
	removedServiceTime = time.Hour

	// sampleMemory is the memory of one sample and its line of text, without the name of the
	// service.
	sampleMemory = 400
)

// showServiceMetrics returns the condition, the instances and the recent calls of each service that
// the caller may read, for the whole cluster.
func (h *handler) showServiceMetrics(w *response, r *nethttp.Request) error {
	// Calls waits for other nodes, so it runs outside the CPU limit of Compute.
	calls, err := h.node.Calls(r.Context(), w.caller, "", callreport.RecentWindow)
	if err != nil {
		return err
	}
	// A node that is cut off refuses the scrape, because old figures could hide an outage.
	current := node.Consistency{MaxStale: new(condition.MaxStateAge)}
	view, err := w.describe(h.node.Read(r.Context(), w.caller, current))
	if err != nil {
		return err
	}
	conditions, err := view.Conditions(r.Context(), condition.Query{OmitReceivers: true})
	if err != nil {
		return err
	}

	var body []byte
	err = h.node.Compute(r.Context(), w.caller, func(ctx context.Context) error {
		body, err = encodeServiceMetrics(ctx, w.caller, view, calls, conditions)
		return err
	})
	if err == nil {
		w.writeBody(nethttp.StatusOK, string(expfmt.NewFormat(expfmt.TypeTextPlain)), body)
	}
	return err
}

// encodeServiceMetrics takes all names from the registry, so calls to invented names create no time
// series.
func encodeServiceMetrics(
	ctx context.Context, caller node.Caller, view node.View, calls api.CallList, conditions api.ConditionList,
) ([]byte, error) {
	callsTo := map[string]api.CallStats{}
	for _, c := range calls.Services {
		callsTo[c.Service] = c.CallStats
	}
	services, err := view.Summaries(ctx, registry.Query{})
	if err != nil {
		return nil, err
	}
	shown := withoutInventedNames(view, conditions.Services)
	for _, name := range withoutInstances(view, shown, callsTo) {
		services = append(services, api.ServiceSummary{Name: name})
	}

	instances := newGauge("muster_service_instances",
		"Number of instances of the service, by status.")
	rate := newGauge("muster_service_calls_per_second",
		"Recent rate of calls to the service, as reported by callers.")
	failed := newGauge("muster_service_failed_calls_per_second",
		"Recent rate of failed calls to the service. A call counts as failed only after all retries.")
	retries := newGauge("muster_service_retry_ratio",
		"Fraction of recent requests to the service that were retries or hedged requests.")
	p99 := newGauge("muster_service_call_p99_seconds",
		"99th percentile latency of recent calls to the service.")
	servedFrom := newGauge("muster_service_failover_timestamp_seconds",
		"Unix time at which the service failed over to another site.")
	missing := newGauge("muster_service_calls_missing_nodes",
		"Number of nodes that did not respond to the request for call statistics.")

	missing.add(float64(len(calls.MissingNodes)))
	healthy := label("status", "healthy")
	unhealthy := label("status", "unhealthy")
	unknown := label("status", "unknown")
	maintenance := label("status", "maintenance")
	for _, s := range services {
		name := registry.FoldName(s.Name)
		service := label("service", name)
		instances.add(float64(s.Healthy), service, healthy)
		instances.add(float64(s.Unhealthy), service, unhealthy)
		instances.add(float64(s.Unknown), service, unknown)
		instances.add(float64(s.Maintenance), service, maintenance)
		for _, from := range s.ServedFrom {
			servedFrom.add(float64(from.Since.Time().Unix()), service, label("site", from.Site))
		}
		samples := 4 + len(s.ServedFrom)

		stats := callsTo[name]
		if stats.Rate > 0 {
			rate.add(stats.Rate, service)
			failed.add(stats.Rate*stats.FailedRatio, service)
			retries.add(stats.RetryRatio, service)
			samples += 3
		}
		if stats.P99 > 0 {
			p99.add(time.Duration(stats.P99).Seconds(), service)
			samples++
		}
		if err := caller.Reserve(nil, samples*(sampleMemory+len(name))); err != nil {
			return nil, err
		}
	}
	share, since, err := rolloutGauges(caller, view)
	if err != nil {
		return nil, err
	}
	isWorking, err := conditionGauge(caller, shown)
	if err != nil {
		return nil, err
	}
	return encodeGauges(isWorking, instances, rate, failed, retries, p99, servedFrom, missing, share, since)
}

// withoutInventedNames omits the services that only call reports know.
func withoutInventedNames(view node.View, services []api.ServiceCondition) []api.ServiceCondition {
	removed := map[string]bool{}
	for s := range view.RemovedServices() {
		removed[s.Name()] = true
	}
	return slices.DeleteFunc(services, func(s api.ServiceCondition) bool {
		return s.Cause == api.CauseNotRegistered && !removed[s.Service]
	})
}

// withoutInstances returns the sorted services that have no instance, but are down, were recently
// removed or are still called.
func withoutInstances(view node.View, shown []api.ServiceCondition, callsTo map[string]api.CallStats) (names []string) {
	for _, s := range shown {
		if s.Instances == 0 {
			names = append(names, s.Service)
		}
	}
	for s := range view.RemovedServices() {
		if time.Since(s.ChangedAt().Time()) < removedServiceTime || callsTo[s.Name()].Rate > 0 {
			names = append(names, s.Name())
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func conditionGauge(caller node.Caller, services []api.ServiceCondition) (gauge, error) {
	g := newGauge("muster_service_condition",
		"Always 1. The labels say whether the service is working, and why not.")
	for _, s := range services {
		if err := caller.Reserve(nil, sampleMemory+len(s.Service)); err != nil {
			return g, err
		}
		g.add(1, label("cause", string(s.Cause)), label("condition", string(s.Condition)), label("service", s.Service))
	}
	return g, nil
}

// rolloutGauges reads the policies, because a verdict outlasts the instances.
func rolloutGauges(caller node.Caller, view node.View) (share, since gauge, _ error) {
	share = newGauge("muster_service_rollout_share_ratio",
		"Fraction of traffic routed to the canary, or 0 if the latest rollout has ended.")
	since = newGauge("muster_service_rollout_timestamp_seconds",
		"Unix time at which the latest rollout entered its current state.")
	for _, p := range view.Policies().Policies {
		r := p.Rollouts.Latest()
		if r == nil {
			continue
		}
		if err := caller.Reserve(nil, 2*(sampleMemory+len(p.Service)+len(r.Version))); err != nil {
			return share, since, err
		}
		labels := []*dto.LabelPair{
			label("service", p.Service), label("state", string(r.State)), label("version", r.Version),
		}
		share.add(view.CanaryShare(p.Service)/100, labels...)
		since.add(float64(r.Since.Time().Unix()), labels...)
	}
	return share, since, nil
}

// gauge has the samples of one metric for one response. It is cheaper than a prometheus.Registry,
// which would copy, check and sort all samples.
type gauge struct{ *dto.MetricFamily }

func newGauge(name, help string) gauge {
	return gauge{&dto.MetricFamily{Name: &name, Help: &help, Type: dto.MetricType_GAUGE.Enum()}}
}

func (g gauge) add(value float64, labels ...*dto.LabelPair) {
	g.Metric = append(g.Metric, &dto.Metric{Label: labels, Gauge: &dto.Gauge{Value: &value}})
}

func label(name, value string) *dto.LabelPair { return &dto.LabelPair{Name: &name, Value: &value} }

func encodeGauges(gauges ...gauge) ([]byte, error) {
	var text bytes.Buffer
	for _, g := range gauges {
		if len(g.Metric) == 0 {
			continue // The encoder refuses a metric without samples.
		}
		if _, err := expfmt.MetricFamilyToText(&text, g.MetricFamily); err != nil {
			return nil, err
		}
	}
	return text.Bytes(), nil
}
