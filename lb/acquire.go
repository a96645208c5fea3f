package lb

import (
	"context"
	"fmt"
	"slices"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/registry"
)

// Query holds the options of one call. The zero value has none.
type Query struct {
	Key    string // determines the instance with the strategy "rendezvous", for example a user ID; empty means any instance
	Tried  *Tried // instances that must not be chosen; can be nil
	Zone   string // the preferred zone; empty means the zone of [WithZone]
	Filter string // limits the call to the instances that match, see [WithFilter]; use only a few different ones
	Stream bool   // the response may begin or end at any time, so it is not measured, and no load for other calls
	Dial   bool   // the stream is a connection that is being opened: it is successful only after [Call.ResponseStarted]

	// Route names what is called, such as a method and a path. One broken route can open the circuit breakers of all
	// instances. So if no breaker admits a call with a route, the call still gets an instance where it is not known to fail.
	Route string
}

// Tried is the set of instances that a call has already tried, so that a retry goes to another instance. The zero value
// is empty. A Tried is not safe for concurrent use.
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

// SetInstances replaces the instances, for a balancer without a source. Calls use them when it returns. Do not change them afterwards.
func (s *Service) SetInstances(instances []registry.Instance) {
	if current, err := s.balancer.sessionOf(s.name); err == nil {
		current.apply(instances, nil)
	}
}

// Acquire chooses an instance for a call. The caller must end the call with [Call.Done].
//
// The first Acquire waits until the instances are known. It returns an error when ctx ends or, if ctx has no deadline,
// when the source fails. Later calls do not wait for the source.
//
// The error matches [registry.ErrServiceNotFound] or [registry.ErrNoHealthyInstances] if the source has reported that,
// [ErrAllTried] if the query excludes all instances, [breaker.ErrOpen] if all circuit breakers reject the call,
// [ErrClosed], or the error of ctx.
func (s *Service) Acquire(ctx context.Context, q Query) (Call, error) {
	c, err := s.balancer.candidatesOf(ctx, s.name)
	if err != nil {
		return Call{}, err
	}
	view, now := c.viewFor(q), s.balancer.now()
	if s.balancer.options.breaker != nil {
		return c.acquireWithBreakers(ctx, view, q, now)
	}
	if e := view.pick(q, now); e != nil {
		return e.newCall(q, now, breaker.Permit{}), nil
	}
	return Call{}, c.noCandidate(view, nil)
}

func (c *candidates) noCandidate(v *view, rejection error) error {
	source, service := c.session.balancer.source, c.session.name
	switch {
	case v.err != nil:
		return AddCacheError(v.err, source, service)
	case rejection != nil:
		return AddCacheError(fmt.Errorf("no instance of service %q accepts calls: %w", service, rejection), source, service)
	case c.ejected > 0:
		return fmt.Errorf("%w: service %q, except for %d that are ejected", ErrAllTried, service, c.ejected)
	default:
		return fmt.Errorf("%w: service %q", ErrAllTried, service)
	}
}
