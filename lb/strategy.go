package lb

import (
	"fmt"
	"strings"
	"time"
)

// strategy describes a strategy and the measurements that it needs. Balancers take no other measurements: updating a
// counter that all CPUs share costs more than choosing an instance.
type strategy struct {
	name           string
	countsInFlight bool // the calls in flight of each endpoint
	countsTotal    bool // the calls in flight of the service
	measures       bool // latency and success rate
	peak           bool // whether a call that is slower than the average replaces it
	decayTime      time.Duration
	choices        int // how many endpoints are compared

	newPicker func(s *Service, se *session, pool poolKey, endpoints []*endpoint) picker
}

// picker is a strategy for one list of endpoints. Its method takes no lock and allocates nothing. It can return nil if
// it finds only endpoints that were tried, even if there are others. stream tells whether the call is a stream.
type picker interface {
	pick(key string, tried *Tried, now time.Duration, stream bool) *endpoint
}

// unlessIn returns the endpoint, or nil if it was tried.
func (e *endpoint) unlessIn(tried *Tried) *endpoint {
	if tried != nil && tried.has(e.id) {
		return nil
	}
	return e
}

func strategies() []strategy {
	return []strategy{
		{name: "adaptive", countsInFlight: true, measures: true, decayTime: time.Second, choices: 5, newPicker: newLowestCost},
		{name: "round-robin", newPicker: newRoundRobin},
		{name: "random", newPicker: newRandom},
		{name: "weighted", newPicker: newWeighted},
		{name: "least-connections", countsInFlight: true, choices: 16, newPicker: newLeastLoaded},
		{name: "p2c", countsInFlight: true, choices: 2, newPicker: newLeastLoaded},
		{name: "peak-ewma", countsInFlight: true, measures: true, peak: true, decayTime: 10 * time.Second, choices: 2,
			newPicker: newLowestCost},
		{name: "rendezvous", countsInFlight: true, countsTotal: true, newPicker: newRendezvous},
	}
}

// Strategies returns the names of the strategies. The first one is the default of package client/mesh.
func Strategies() (names []string) {
	for _, s := range strategies() {
		names = append(names, s.name)
	}
	return names
}

func strategyByName(name string) (strategy, error) {
	for _, s := range strategies() {
		if s.name == name {
			return s, nil
		}
	}
	known := strings.Join(Strategies(), ", ")
	return strategy{}, fmt.Errorf("%w: unknown strategy %q: use one of %s", ErrInvalid, name, known)
}
