package lb

import (
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/rendezvous"
	"github.com/musterhq/muster/internal/window"
	"github.com/musterhq/muster/registry"
)

// State indicates whether an instance is eligible for selection.
type State string

// These are the states of an [Endpoint].
const (
	Ready    State = "ready"
	Ejected  State = "ejected"   // ejected as an outlier
	Open     State = "open"      // its circuit breaker is open
	HalfOpen State = "half-open" // its circuit breaker admits only probes
)

// Endpoint holds the balancer's state and statistics for one instance.
type Endpoint struct {
	ID                  string
	Instance            *registry.Instance // shared; must not be modified
	State               State
	InFlight            int           // number of calls in flight
	Latency             time.Duration // moving average; 0 if unknown
	SuccessRate         float64       // moving average
	ConsecutiveFailures int
	LastFailure         error // error of the last failed call; nil if there was none or it is unknown
}

// Endpoints returns the state and statistics of each healthy instance, sorted by ID. It returns nil
// if the balancer is not currently watching the service, for example before the first call.
func (s *Service) Endpoints() (list []Endpoint) {
	value, inUse := s.balancer.services.Load(s.name)
	if !inUse {
		return nil
	}
	current := value.(*serviceState)
	current.mu.Lock()
	defer current.mu.Unlock()
	for _, e := range current.healthy.endpoints {
		m := e.measured()
		list = append(list, Endpoint{
			ID: e.id, Instance: e.instance.Load(), State: e.state(), InFlight: int(e.inFlight.calls.Load()),
			Latency: time.Duration(m.latency * float64(time.Second)), SuccessRate: m.success,
			ConsecutiveFailures: m.consecutiveFailures, LastFailure: m.lastFailure,
		})
	}
	return list
}

// endpoint holds the measurements of an instance. It is kept while the instances change, unless the
// instance has restarted or moved.
type endpoint struct {
	service      *serviceState
	id           string
	hash         uint64 // of the ID, for [rendezvousHashing]
	instance     atomic.Pointer[registry.Instance]
	breaker      *breaker.Breaker // can be nil
	inFlight     inFlight
	reachability reachability
	clientErrors clientErrorShare

	mu sync.Mutex
	measurements

	// Guarded by service.mu.
	listed       *member // as the sets know it; nil outside of them; see [serviceState.relist]
	ejected      bool
	ejectedUntil time.Duration
	ejections    int // multiplies the duration of the ejection
}

func (s *serviceState) newEndpoint(id string) *endpoint {
	e := &endpoint{service: s, id: id, hash: rendezvous.Hash(id)}
	e.measurements = measurements{
		success:  1,
		calls:    window.New(comparisonWindow),
		failures: window.New(comparisonWindow),
	}
	if s.options.breaker == nil {
		return e
	}
	c := *s.options.breaker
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

// sameProcess reports whether the measurements of instance a apply to b.
func sameProcess(a, b *registry.Instance) bool {
	return a.Incarnation == b.Incarnation && a.Address == b.Address && a.Port == b.Port
}

func (e *endpoint) state() State {
	switch {
	case e.ejected:
		return Ejected
	case e.breakerState() == breaker.Open:
		return Open
	case e.breakerState() == breaker.HalfOpen:
		return HalfOpen
	default:
		return Ready
	}
}

func (e *endpoint) breakerState() breaker.State {
	if e.breaker == nil {
		return breaker.Closed
	}
	return e.breaker.State()
}

// inFlight counts the running calls of an endpoint or a service.
type inFlight struct {
	calls   atomic.Int64
	waiting atomic.Int64 // those of them that wait for a response; streams do not
}

// load returns how many calls count for the choice of an endpoint. A call counts while it waits.
// Open streams are usually idle: if they counted, a new instance would get nearly all calls. They
// count only for the choice of another stream, so that streams are spread evenly. For other calls,
// [adaptive] uses [pendingCalls.load] instead.
func (f *inFlight) load(stream bool) int64 {
	if stream {
		return f.calls.Load()
	}
	return f.waiting.Load()
}

const (
	// decayTime is the time in which a sample loses two thirds of its weight in the moving
	// averages.
	decayTime = time.Second

	// minFailureWeight is the weight of a failure in the success rate, even if the last call ended
	// just before. Otherwise an instance that fails thousands of calls per second would be noticed
	// only after thousands of failures.
	minFailureWeight = 0.1

	// unmeasured is the latency of a call whose duration says nothing about the instance.
	unmeasured time.Duration = -1
)

// measurements are the results of the calls to an endpoint.
type measurements struct {
	latency     float64       // moving average in seconds; 0 if unknown
	success     float64       // moving average of the share of successful calls
	measuredAt  time.Duration // when the averages changed
	respondedAt time.Duration // when the instance last responded
	pending     pendingCalls
	recent      recentCalls
	abandoned   abandonedCalls

	calls, failures     window.Counter // for ejection
	consecutiveFailures int
	brokenResponses     int   // in a row
	lastFailure         error // can be nil
}

// measure updates the averages with a call.
func (m *measurements) measure(now, latency time.Duration, r Result) {
	if r == Neutral {
		return
	}
	m.recent.end(now, latency, r)
	keep, sample := decay(now-m.measuredAt, decayTime), latency.Seconds()
	m.measuredAt = now
	if r == Success {
		if latency != unmeasured {
			m.latency = movingAverage(m.latency, sample, keep)
		}
		m.success = 1 - (1-m.success)*keep
		return
	}
	if m.latency == 0 && latency != unmeasured {
		m.latency = decayTime.Seconds()
	}
	m.latency = max(m.latency, sample) // A fast failure does not mean that responses are fast.
	m.success *= min(keep, 1-minFailureWeight)
}

// decay returns the share of an average that is left after some time.
func decay(since, lifetime time.Duration) float64 {
	return math.Exp(-float64(max(0, since)) / float64(lifetime))
}

func movingAverage(old, sample, keep float64) float64 {
	if old == 0 {
		return max(sample, minLatency)
	}
	return old*keep + sample*(1-keep)
}

// measured returns a copy of the measurements.
func (e *endpoint) measured() measurements {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.measurements
}
