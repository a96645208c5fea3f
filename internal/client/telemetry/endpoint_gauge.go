package telemetry

import (
	"reflect"
	"slices"
	"sync"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/metric"

	"github.com/musterhq/muster/lb"
)

// A process can have several balancers for one service, for example one for each gRPC client. They
// share the time series of a gauge, of which the last observation wins. So they all observe the
// same numbers: each instance counts once, in the worst state that it has in any of them.

// openMetrics has each open *BalancerMetrics as a key.
var openMetrics sync.Map

// statesByBadness lists the states from the best to the worst.
var statesByBadness = []lb.State{lb.Ready, lb.HalfOpen, lb.Open, lb.Ejected}

func (m *BalancerMetrics) observeEndpoints(o metric.Observer, gauge metric.Int64Observable) {
	for service, instances := range m.worstStates() {
		counts := map[lb.State]int64{}
		for _, badness := range instances {
			counts[statesByBadness[badness]]++
		}
		for state, count := range counts {
			attrs := metric.WithAttributes(serviceKey.String(service), stateKey.String(string(state)))
			o.ObserveInt64(gauge, count, attrs)
		}
	}
}

// worstStates returns indexes of [statesByBadness] for the services of m, by name and instance ID.
func (m *BalancerMetrics) worstStates() map[string]map[string]int {
	worst := map[string]map[string]int{}
	for name := range m.services {
		worst[name] = map[string]int{}
	}
	for key := range openMetrics.Range {
		other := key.(*BalancerMetrics)
		for name, service := range other.services {
			if worst[name] == nil || !m.sharesProviderWith(other) {
				continue
			}
			for _, e := range service.Endpoints() {
				worst[name][e.ID] = max(worst[name][e.ID], slices.Index(statesByBadness, e.State))
			}
		}
	}
	return worst
}

func (m *BalancerMetrics) sharesProviderWith(other *BalancerMetrics) bool {
	if m == other {
		return true
	}
	provider := m.effectiveProvider()
	return reflect.ValueOf(provider).Comparable() && provider == other.effectiveProvider()
}

// effectiveProvider returns the provider that gets the measurements.
func (m *BalancerMetrics) effectiveProvider() metric.MeterProvider {
	if isPlaceholder(m.provider) {
		return otel.GetMeterProvider()
	}
	return m.provider
}
