package lb

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// Service is the handle of one service of a [Balancer]. Its methods are safe for concurrent use.
type Service struct {
	balancer    *Balancer
	name        string
	strategy    strategy
	usesResults bool // for the strategy, ejection or circuit breakers
	countsCalls bool // whether the end of a call has any effect

	candidates atomic.Pointer[candidates] // nil if the service is not watched
	used       atomic.Bool                // since the last idle check
	wake       chan struct{}              // wakes the maintenance loop
	permits    sync.Pool                  // of *permit
	inFlight   padded[inFlight]           // calls of the whole service, if the strategy needs them

	mu      sync.Mutex
	session *session // nil if the service is not watched
}

// padded has cache-line padding around a value: its frequent changes do not slow down reads of the fields beside it.
type padded[T any] struct {
	_     [64]byte
	value T
	_     [56]byte
}

// session is the state of a service from its first use until it is idle. It is guarded by Service.mu.
type session struct {
	ctx    context.Context
	cancel context.CancelFunc
	ready  chan struct{} // closed when the instances are known
	failed chan struct{} // closed when the source has failed before that

	known     bool                 // whether the instances are known
	err       error                // the last error of the source, if it has not responded since
	next      *registry.Change     // from the last snapshot of a [Snapshotter]
	endpoints map[string]*endpoint // all registered instances by ID
	healthy   []*endpoint          // ranked for the subset, if there is one
	home      []*endpoint          // the subset for calls without a filter
	members   []*endpoint          // home, and the subsets of the filters that calls have used since the last change
	emptyErr  error                // why there are no members

	rotations   map[poolKey]*rotation
	slowStart   bool // whether any member is in its slow start
	panicking   bool // whether ejections are ignored
	intervalEnd time.Duration
	events      []Event // for the maintenance loop to deliver
}

func newService(b *Balancer, name string) *Service {
	s := &Service{balancer: b, name: name, strategy: b.strategy, wake: make(chan struct{}, 1)}
	s.usesResults = s.strategy.measures || b.options.ejection != nil || b.options.breaker != nil
	s.countsCalls = s.usesResults || s.strategy.countsInFlight
	s.permits.New = func() any { return new(permit) }
	return s
}

// current returns the candidates for a call. It updates them first if a [Snapshotter] has changed.
func (s *Service) current(ctx context.Context) (*candidates, error) {
	if !s.used.Load() { // A needless write would slow down other CPUs.
		s.used.Store(true)
	}
	c := s.candidates.Load()
	if c != nil && c.next.Happened() {
		s.mu.Lock()
		if c = s.candidates.Load(); c != nil && c.next.Happened() { // Another call may have been faster.
			s.updateMembers(c.session, nil, nil)
			c = s.candidates.Load()
		}
		s.mu.Unlock()
	}
	if c == nil {
		return s.start(ctx)
	}
	return c, nil
}

// start watches the service, if it is not watched yet, and waits until its instances are known.
func (s *Service) start(ctx context.Context) (*candidates, error) {
	se := s.startSession()
	if se == nil {
		return nil, ErrClosed
	}
	failed := se.failed
	if _, ok := ctx.Deadline(); ok {
		failed = nil // The source may recover until then.
	}
	var cause error
	select {
	case <-se.ready:
		return s.current(ctx)
	case <-s.balancer.ctx.Done():
		return nil, ErrClosed
	case <-failed:
	case <-ctx.Done():
		cause = context.Cause(ctx)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return nil, fmt.Errorf("the instances of service %q are not known yet: %w", s.name, errors.Join(cause, se.err))
}

// startSession returns the current session, or a new one. It returns nil if the balancer is closed.
func (s *Service) startSession() *session {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.session != nil {
		return s.session
	}
	s.balancer.mu.Lock()
	defer s.balancer.mu.Unlock()
	if s.balancer.ctx.Err() != nil {
		return nil
	}
	se := &session{
		ready: make(chan struct{}), failed: make(chan struct{}),
		endpoints: map[string]*endpoint{}, rotations: map[poolKey]*rotation{},
	}
	se.ctx, se.cancel = context.WithCancel(s.balancer.ctx)
	s.balancer.running.Go(func() { s.follow(se) })
	s.balancer.running.Go(func() { s.maintain(se) })
	s.session = se
	return se
}

func (s *Service) endSession(se *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	se.cancel()
	s.session = nil
	s.candidates.Store(nil)
}

// follow applies the changes that the source reports, until the session ends.
func (s *Service) follow(se *session) {
	for se.ctx.Err() == nil {
		for snapshot, err := range Watch(se.ctx, s.balancer.source, s.name) {
			s.apply(se, snapshot.Instances, err)
		}
		concurrent.Sleep(se.ctx, pollInterval)
	}
}

// apply takes over what the watch has yielded. If the source has failed, the instances stay in use.
func (s *Service) apply(se *session, instances []registry.Instance, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case se.ctx.Err() != nil:
	case err == nil || isEmpty(err):
		s.updateMembers(se, instances, err)
	default:
		if !se.known && se.err == nil {
			close(se.failed)
		}
		se.err = err
	}
}

// updateMembers replaces the instances of the service. If there are none, calls fail with emptyErr or an error that
// describes why. A [Snapshotter] is asked for the instances, because those of the watch may be older than those that a call
// has fetched. The caller must hold s.mu.
func (s *Service) updateMembers(se *session, instances []registry.Instance, emptyErr error) {
	if source, ok := s.balancer.source.(Snapshotter); ok {
		if snapshot, next := source.CurrentSnapshot(s.name); next != nil {
			instances, se.next = snapshot.Instances, next
		}
	}
	now, filter := s.balancer.now(), s.balancer.options.compiledFilter
	endpoints := make(map[string]*endpoint, len(instances))
	healthy := make([]*endpoint, 0, len(instances))
	for n := range instances {
		i := &instances[n]
		id := endpointID(i)
		if endpoints[id] != nil {
			continue
		}
		e := se.endpoints[id]
		if e == nil || !sameProcess(e.instance.Load(), i) {
			e = s.newEndpoint(id)
		}
		e.instance.Store(i)
		endpoints[id] = e
		wasHealthy := e.healthy
		e.healthy, e.member = i.Discoverable() && (filter == nil || filter.Match(i)), false
		if !e.healthy {
			continue
		}
		if !wasHealthy && se.known && s.balancer.options.slowStart > 0 {
			e.slowStartBegan = max(1, now)
		}
		healthy = append(healthy, e)
	}
	if s.balancer.options.subsetSize > 0 {
		rank(healthy, s.balancer.options.clientID)
	}
	switch {
	case len(instances) > 0:
		emptyErr = s.noHealthyInstances(endpoints, filter)
	case emptyErr == nil:
		emptyErr = fmt.Errorf("%w: %q", registry.ErrServiceNotFound, s.name)
	}
	se.endpoints, se.healthy, se.members, se.emptyErr, se.err = endpoints, healthy, nil, emptyErr, nil
	se.home = s.subset(se, nil)
	s.publish(se, now)
	if !se.known {
		se.known = true
		close(se.ready)
	}
	s.wakeMaintenance() // The next deadline may be earlier, and there may be events.
}

// noHealthyInstances returns why none of the endpoints that match a filter can be called.
func (s *Service) noHealthyInstances(endpoints map[string]*endpoint, filter *registry.Filter) error {
	var example *registry.Instance
	matching := 0
	for _, e := range endpoints {
		if i := e.instance.Load(); filter == nil || filter.Match(i) {
			matching++
			if example == nil || i.ID < example.ID {
				example = i
			}
		}
	}
	if matching == 0 {
		return fmt.Errorf("%w: service %q, none of %d registered matches the filter %s",
			registry.ErrNoHealthyInstances, s.name, len(endpoints), filter)
	}
	return registry.NoHealthyInstances(s.name, matching, example)
}

// maintain does what is due by time or because of failed calls: it updates ejections, slow starts and the pools of
// circuit breakers, and ends the session if the service is idle. It also delivers the events, so that calls do not wait
// for that.
func (s *Service) maintain(se *session) {
	defer s.endSession(se)
	idleCheck := s.balancer.now() + s.balancer.options.idleTimeout
	timer := time.NewTimer(s.balancer.options.idleTimeout)
	defer timer.Stop()
	for {
		select {
		case <-se.ctx.Done():
			return
		case <-s.wake:
		case <-timer.C:
		}
		if now := s.balancer.now(); now >= idleCheck {
			if !s.used.Swap(false) {
				return
			}
			idleCheck = now + s.balancer.options.idleTimeout
		}
		events, next := s.update(se)
		if f := s.balancer.options.onChange; f != nil {
			for _, e := range events {
				f(e)
			}
		}
		timer.Reset(max(0, min(idleCheck, next)-s.balancer.now()))
	}
}

// update publishes the candidates again. It returns the new events and the time of the next update.
func (s *Service) update(se *session) (events []Event, next time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !se.known { // A call of an earlier session has failed.
		return nil, forever
	}
	now := s.balancer.now()
	s.publish(se, now)
	events, se.events = se.events, nil
	next = forever
	if s.balancer.options.ejection != nil {
		next = se.intervalEnd
	}
	for _, e := range se.members {
		if e.ejected {
			next = min(next, e.ejectedUntil)
		}
		if e.slowStartBegan > 0 {
			next = min(next, now+max(s.balancer.options.slowStart/slowStartSteps, time.Millisecond))
		}
	}
	return events, next
}

func (s *Service) wakeMaintenance() { concurrent.Notify(s.wake) }
