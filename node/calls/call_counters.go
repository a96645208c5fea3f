package calls

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster/rpc"
)

const callCallCounters rpc.Method[struct{}, []CallCounter] = "traffic-call-counters"

// CallCounter counts the calls of all callers to one service that were reported to one node. Like a
// [TryCounter], it only grows, and has another ID if it begins again.
type CallCounter struct {
	ID      uint64        `json:"id"`
	Service string        `json:"service"`
	Age     time.Duration `json:"age"` // since it began
	Count   uint64        `json:"count"`
	Failed  uint64        `json:"failed"`
}

// CallCounters returns the counters of all nodes that respond.
func (m *Monitor) CallCounters(ctx context.Context) []CallCounter {
	local := func() ([]CallCounter, error) { return m.calls.callCounters(), nil }
	responses, _ := askAll(ctx, m, callCallCounters, struct{}{}, local)
	return slices.Concat(slices.Collect(maps.Values(responses))...)
}

func (s *store) callCounters() (counters []CallCounter) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clean()
	for service, t := range s.services {
		counters = append(counters, CallCounter{
			ID:      t.id,
			Service: service,
			Age:     time.Since(t.created),
			Count:   t.count,
			Failed:  t.failed,
		})
	}
	return counters
}

// serviceTotal is the stored form of a [CallCounter]. It lasts as long as its service has a record,
// so the limits of the records apply to it too.
type serviceTotal struct {
	id            uint64 // random
	created       time.Time
	records       int
	count, failed uint64
}

const serviceTotalBytes = 112

// retainService is called for each new record of a service.
func (s *store) retainService(service string) {
	if s.services[service] == nil {
		s.services[service] = &serviceTotal{id: rand.Uint64(), created: time.Now()}
		s.bytes += serviceTotalBytes
	}
	s.services[service].records++
}

// releaseService is called for each removed record of a service.
func (s *store) releaseService(service string) {
	s.services[service].records--
	if s.services[service].records == 0 {
		delete(s.services, service)
		s.bytes -= serviceTotalBytes
	}
}
