package lb

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/musterhq/muster/registry"
)

// The errors of this package. Calls also return [registry.ErrServiceNotFound], [registry.ErrNoHealthyInstances] and
// [breaker.ErrOpen].
var (
	ErrAllTried = errors.New("all instances were tried")
	ErrClosed   = errors.New("balancer is closed")
	ErrInvalid  = errors.New("invalid balancer option")
)

// Balancer chooses instances of services. Its methods are safe for concurrent use.
type Balancer struct {
	options  options
	strategy strategy
	source   Source
	created  time.Time // other times are relative to it
	sessions sync.Map  // name to *session, for the services that are in use

	ctx    context.Context // done when the balancer is closed
	cancel context.CancelFunc

	mu      sync.Mutex // held to start goroutines and to close
	running sync.WaitGroup
}

// New returns a balancer that uses a strategy of [Strategies]. An unknown strategy or an invalid option returns an
// error that matches [ErrInvalid]. The balancer starts to watch a service when the service is first used. Without a source, it gets the
// instances from [Service.SetInstances].
func New(strategy string, source Source, opts ...Option) (*Balancer, error) {
	chosen, err := strategyByName(strategy)
	if err != nil {
		return nil, err
	}
	o, err := newOptions(opts)
	if err != nil {
		return nil, err
	}
	b := &Balancer{options: o, strategy: chosen, source: source, created: time.Now()}
	b.ctx, b.cancel = context.WithCancel(context.Background())
	return b, nil
}

func (b *Balancer) now() time.Duration { return time.Since(b.created) }

// Service returns the handle of a service.
func (b *Balancer) Service(name string) *Service { return &Service{b, name} }

// Filter returns the filter of [WithFilter], or nil.
func (b *Balancer) Filter() *registry.Filter { return b.options.compiledFilter }

// SelectInstance chooses an instance without counting a call or using a probe of a circuit breaker. Its errors are those
// of [Service.Acquire].
func (b *Balancer) SelectInstance(ctx context.Context, service string) (registry.Instance, error) {
	c, err := b.candidatesOf(ctx, service)
	if err != nil {
		return registry.Instance{}, err
	}
	e := c.home.pick(Query{}, b.now())
	if e == nil {
		e = c.home.halfOpen()
	}
	if e == nil {
		return registry.Instance{}, c.noCandidate(c.home, c.home.rejection())
	}
	return *e.instance.Load(), nil
}

// Pick chooses an instance for a call. The caller ends the call with done, which takes the error of the call. Further
// calls of done have no effect. The errors of Pick are those of [Service.Acquire].
func (b *Balancer) Pick(ctx context.Context, service string) (instance registry.Instance, done func(error), err error) {
	call, err := b.Service(service).Acquire(ctx, Query{})
	if err != nil {
		return registry.Instance{}, nil, err
	}
	var once sync.Once
	return *call.Instance(), func(err error) { once.Do(func() { call.Done(Outcome{Err: err}) }) }, nil
}

// Close stops all watches and waits for their goroutines. Running calls can still end, but no more instances are
// chosen. Do not call Close from the function of [WithOnChange].
func (b *Balancer) Close() error {
	b.mu.Lock()
	b.cancel()
	b.mu.Unlock()
	b.running.Wait()
	return nil
}

// Event describes a change in what a balancer does.
type Event struct {
	Kind     EventKind
	Service  string
	Instance string // ID
	Reason   string // suitable for logs and metric labels
	At       time.Time
	For      time.Duration // how long the change lasts; 0 if unknown
	Cause    error         // the last failure of an instance that was ejected or whose breaker opened; nil if unknown
}

// EventKind is the kind of an [Event].
type EventKind string

// The kinds of events.
const (
	EventEjected  EventKind = "ejected"  // an instance was ejected
	EventReturned EventKind = "returned" // the ejection of an instance ended
	EventBreaker  EventKind = "breaker"  // a circuit breaker changed its state; Reason is the new state
)

func (s *session) addEvent(e Event) {
	e.Service, e.At = s.name, time.Now()
	s.events = append(s.events, e)
}
