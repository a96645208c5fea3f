package lb

import (
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/window"
	"github.com/musterhq/muster/registry"
)

// State tells whether an instance can be chosen.
type State string

// The states of an [Endpoint].
const (
	Ready       State = "ready"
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
	InFlight            int           // running calls
	Latency             time.Duration // moving average; 0 if unknown
	SuccessRate         float64       // moving average
	ConsecutiveFailures int
	LastFailure         error // the last failed call; nil if there was none or its reason is unknown
	Weight              float64
}

// Endpoints returns what is known about each healthy instance, sorted by ID. It returns nil if the service is not in
// use.
func (s *Service) Endpoints() []Endpoint {
	if current, ok := s.balancer.sessions.Load(s.name); ok {
		return current.(*session).describeEndpoints()
	}
	return nil
}

func (s *session) describeEndpoints() (list []Endpoint) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.healthy {
		m := e.measured()
		list = append(list, Endpoint{
			ID: e.id, Instance: e.instance.Load(), State: e.state(), InFlight: int(e.inFlight.calls.Load()),
			Latency: time.Duration(m.latency * float64(time.Second)), SuccessRate: m.success,
			ConsecutiveFailures: m.consecutiveFailures, LastFailure: m.lastFailure, Weight: e.weight(),
		})
	}
	slices.SortFunc(list, func(a, b Endpoint) int { return strings.Compare(a.ID, b.ID) })
	return list
}

// endpoint holds the measurements of an instance. It is kept while the instances change, unless the instance has
// restarted or moved.
type endpoint struct {
	session  *session
	id       string
	instance atomic.Pointer[registry.Instance]
	breaker  *breaker.Breaker // can be nil
	inFlight inFlight

	mu sync.Mutex
	measurements
	failedRoutes *failedRoutes // nil if the last call did not fail

	// Guarded by session.mu.
	member       bool // healthy and in the subset
	ejected      bool
	ejectedUntil time.Duration
	ejections    int // multiplies the duration of the ejection
}

func (s *session) newEndpoint(id string) *endpoint {
	e := &endpoint{session: s, id: id}
	e.measurements = measurements{success: 1, calls: window.New(comparisonWindow), failures: window.New(comparisonWindow)}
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
