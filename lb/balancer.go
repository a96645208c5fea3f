package lb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/registry"
)

// The errors of this package. Calls also return [registry.ErrServiceNotFound],
// [registry.ErrNoHealthyInstances] and [breaker.ErrOpen].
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

// New returns a balancer that uses a strategy of [Strategies]. An unknown strategy or an invalid
// option returns an error that matches [ErrInvalid]. The balancer starts to watch a service when
// the service is first used. Without a source, it gets the instances from [Service.SetSnapshot].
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

// Service returns the handle of a service. Names match in any case: the source is asked for the
// name in lower case.
func (b *Balancer) Service(name string) *Service { return &Service{b, registry.FoldName(name)} }

// Filter returns the filter of [WithFilter], or nil.
func (b *Balancer) Filter() *registry.Filter { return b.options.compiledFilter }

// SelectInstance chooses an instance without counting a call or using a probe of a circuit breaker.
// Its errors are those of [Service.Acquire], but open circuit breakers are never one.
func (b *Balancer) SelectInstance(ctx context.Context, service string) (registry.Instance, error) {
	c, err := b.candidatesOf(ctx, registry.FoldName(service))
	if err != nil {
		return registry.Instance{}, err
	}
	if c.home.err != nil {
		return registry.Instance{}, AddCacheError(c.home.err, b.source, c.session.name)
	}
	groups := c.home.groupsFor(&Query{})
	g := groups[0]
	if n := slices.IndexFunc(groups, group.hasReachableEndpoint); n >= 0 {
		g = groups[n]
	}
	e := g.pick(&Query{}, b.now())
	if e == nil {
		e = lowestCost(g.all, Query{}, b.now())
	}
	return *e.instance.Load(), nil
}

// Pick chooses an instance for a call. The caller ends the call with done, which takes the error of
// the call. Further calls of done have no effect. The errors of Pick are those of
// [Service.Acquire].
func (b *Balancer) Pick(ctx context.Context, service string) (instance registry.Instance, done func(error), err error) {
	call, err := b.Service(service).Acquire(ctx, Query{})
	if err != nil {
		return registry.Instance{}, nil, err
	}
	var once sync.Once
	return *call.Instance(), func(err error) { once.Do(func() { call.Done(Outcome{Err: err}) }) }, nil
}

// Close stops all watches and waits for their goroutines. Running calls can still end, but no more
// instances are chosen. Do not call Close from the function of [WithOnChange].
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
	Instance string        // ID
	Reason   string        // suitable for logs and metric labels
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
	e.Service = s.name
	s.events = append(s.events, e)
}

// Query holds the options of one call. The zero value has none.
type Query struct {
	// Key is a value such as a user ID, and can be empty. It determines the version in a split, and
	// the instance with the strategy "rendezvous". If it is empty, the sticky value of Header does.
	Key string

	Tried  *Tried // instances that must not be chosen; can be nil
	Zone   string // the preferred zone; empty means the zone of [WithZone]
	Filter string // limits the call to the instances that match, see [WithFilter]; use only a few different ones
	Tag    string // limits the call to the instances with this tag, in any case
	Stream bool   // the response may begin or end at any time, so it is not measured, and no load for other calls
	Dial   bool   // the stream is a connection that is being opened: it is successful only after [Call.ResponseStarted]

	// Header has the headers of the request, for the sticky value and the pin header of a
	// [registry.Policy]. It can be nil.
	Header http.Header

	// Untrusted marks a request that anybody can have written. Its pin header is ignored.
	Untrusted bool

	// Baseline limits the call to the accepted versions; see [Call.OnCanary].
	Baseline bool

	sticky string // the sticky value of Header; Acquire sets it
}

// keyOrSticky returns what identifies the user of the call, or "".
func (q *Query) keyOrSticky() string { return cmp.Or(q.Key, q.sticky) }

// Tried is the set of instances that a call has already tried, so that a retry goes to another
// instance. The zero value is empty. A Tried is not safe for concurrent use.
type Tried struct{ ids []string }

// Add adds the ID of an instance.
func (t *Tried) Add(id string) { t.ids = append(t.ids, id) }

// Has reports whether an instance is in the set. A nil set is empty.
func (t *Tried) Has(id string) bool { return t != nil && slices.Contains(t.ids, id) }

// Len returns the number of instances in the set. A nil set is empty.
func (t *Tried) Len() int {
	if t == nil {
		return 0
	}
	return len(t.ids)
}

// Reset empties the set.
func (t *Tried) Reset() { t.ids = t.ids[:0] }

// Service is the handle of one service of a [Balancer]. Its methods are safe for concurrent use.
type Service struct {
	balancer *Balancer
	name     string
}

// SetSnapshot replaces the instances and the policy, for a balancer without a source. Calls use
// them when it returns. Do not change them afterwards.
func (s *Service) SetSnapshot(snapshot registry.Snapshot) {
	snapshot.Next = nil // There is no source to ask for the next snapshot.
	if current, err := s.balancer.sessionOf(s.name); err == nil {
		current.apply(snapshot, nil)
	}
}

// Acquire chooses an instance for a call. The caller must end the call with [Call.Done].
//
// The first Acquire waits until the instances are known. It returns an error when ctx ends or, if
// ctx has no deadline, when the source fails. Later calls do not wait for the source.
//
// The error matches [registry.ErrServiceNotFound] or [registry.ErrNoHealthyInstances] if the source
// has reported that, [ErrAllTried] if the query excludes all instances, [breaker.ErrOpen] if the
// circuit breakers reject the call, [ErrClosed], or the error of ctx. Breakers reject the first try of
// a call only if the connections to all instances time out, and each is already being tried.
func (s *Service) Acquire(ctx context.Context, q Query) (Call, error) {
	c, err := s.balancer.candidatesOf(ctx, s.name)
	if err != nil {
		return Call{}, err
	}
	selected := c.selectionFor(&q)
	if selected.err != nil {
		return Call{}, AddCacheError(selected.err, s.balancer.source, s.name)
	}
	if selected.policy == nil {
		return c.acquireAmong(selected.groups, &q, s.balancer.now())
	}
	q.sticky = stickyValue(selected.policy.Sticky, q.Header)
	call, err := c.acquire(selected, &q, s.balancer.now())
	call.policy = selected.policy
	return call, err
}

// noCandidate explains why no instance accepts a call. rejection is [ErrAllTried], or the error of a
// circuit breaker.
func (c *candidates) noCandidate(rejection error) error {
	source, service := c.session.balancer.source, c.session.name
	switch {
	case !errors.Is(rejection, ErrAllTried):
		err := fmt.Errorf("no instance of service %q accepts calls: %w", service, rejection)
		return AddCacheError(err, source, service)
	case c.ejected > 0:
		return fmt.Errorf("%w: service %q, except for %d that are ejected", ErrAllTried, service, c.ejected)
	default:
		return fmt.Errorf("%w: service %q", ErrAllTried, service)
	}
}
