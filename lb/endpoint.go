package lb

import (
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/registry"
)

// State tells whether an instance can be chosen.
type State string

// The states of an [Endpoint].
const (
	Ready       State = "ready"
	SlowStart   State = "slow start"    // ready, but with a reduced weight
	Ejected     State = "ejected"       // ejected as an outlier
	Open        State = "open"          // its circuit breaker is open
	HalfOpen    State = "half-open"     // its circuit breaker admits a few probes
	NotInSubset State = "not in subset" // healthy, but not in the subset of this client
)

// Endpoint is what a balancer knows about an instance.
type Endpoint struct {
	ID                  string
	Instance            *registry.Instance // shared: do not change it
	State               State
	InFlight            int           // running calls, if the strategy counts them
	Latency             time.Duration // moving average, if the strategy measures it; 0 if unknown
	SuccessRate         float64       // moving average, if the strategy measures it; otherwise 1
	ConsecutiveFailures int           // counted for ejection, circuit breakers and strategies that measure
	LastFailure         error         // the last failed call; nil if there was none or its reason is unknown
	Weight              float64       // the current weight, reduced during slow start
}

// Endpoints returns what is known about each healthy instance, sorted by ID. It returns nil if the service is not in
// use.
func (s *Service) Endpoints() []Endpoint {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.session == nil {
		return nil
	}
	var list []Endpoint
	for _, e := range s.session.healthy {
		a := e.average()
		list = append(list, Endpoint{
			ID: e.id, Instance: e.instance.Load(), State: e.state(), InFlight: int(e.inFlight.calls()),
			Latency: time.Duration(float64(a.latency) * float64(time.Second)), SuccessRate: float64(a.success),
			ConsecutiveFailures: int(e.consecutiveFailures.Load()), LastFailure: e.failure(), Weight: e.weight(),
		})
	}
	slices.SortFunc(list, func(a, b Endpoint) int { return strings.Compare(a.ID, b.ID) })
	return list
}

// endpoint holds the measurements of an instance. It is kept while the instances change, unless the instance has
// restarted or moved.
//
// Strategies read only the first 64 bytes. They are one cache line, because the size of the struct is a multiple of 64.
// So calls to different instances do not slow each other down, and comparing many instances loads one line for each.
type endpoint struct {
	inFlight     inFlight
	weightBits   atomic.Uint64 // a float64
	averageBits  atomic.Uint64 // an average
	measuredAt   atomic.Int64  // when the average changed
	waitingSince atomic.Int64  // when the instance last responded, or when the first of the waiting calls began
	reportBits   atomic.Uint64 // a loadReport
	reportedAt   atomic.Int64  // 0 without a report
	instance     atomic.Pointer[registry.Instance]

	id                  string
	breaker             *breaker.Breaker // can be nil
	consecutiveFailures atomic.Int32
	brokenResponses     atomic.Int32                 // in a row
	lastFailure         atomic.Pointer[error]        // can be nil
	failedRoutes        atomic.Pointer[failedRoutes] // nil if the last call did not fail

	// For ejection, in the current interval.
	calls, failures atomic.Int64

	// Guarded by Service.mu.
	healthy           bool          // in the registry
	member            bool          // healthy and in the subset
	slowStartBegan    time.Duration // 0 without a slow start
	ejected           bool
	ejectedUntil      time.Duration
	ejections         int  // multiplies the duration of the next ejection
	ejectedInInterval bool // for at least a part of the current interval

	lastCalls, lastFailures int64 // in the last interval
}

func (s *Service) newEndpoint(id string) *endpoint {
	e := &endpoint{id: id}
	e.setAverage(average{success: 1})
	if s.balancer.options.breaker == nil {
		return e
	}
	c := *s.balancer.options.breaker
	c.Name = s.name + "/" + id
	onStateChange := c.OnStateChange
	c.OnStateChange = func(event breaker.Event) {
		if onStateChange != nil {
			onStateChange(event)
		}
		s.breakerChanged(e, event)
	}
	e.breaker, _ = breaker.NewWith(c) // newOptions has validated the configuration.
	return e
}

// endpointID identifies an instance in its service. Custom sources may omit the instance ID.
func endpointID(i *registry.Instance) string {
	if i.ID != "" {
		return i.ID
	}
	return net.JoinHostPort(i.Address, strconv.Itoa(i.Port))
}

// sameProcess reports whether the measurements of instance a apply to b.
func sameProcess(a, b *registry.Instance) bool {
	return a.Incarnation == b.Incarnation && a.Address == b.Address && a.Port == b.Port
}

func (e *endpoint) state() State {
	switch {
	case !e.member:
		return NotInSubset
	case e.ejected:
		return Ejected
	case e.breaker != nil && e.breaker.State() == breaker.Open:
		return Open
	case e.breaker != nil && e.breaker.State() == breaker.HalfOpen:
		return HalfOpen
	case e.slowStartBegan > 0:
		return SlowStart
	default:
		return Ready
	}
}
