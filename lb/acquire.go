package lb

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"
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
// is empty. A Tried is not safe for concurrent use. The first few instances need no allocation.
type Tried struct {
	first [4]string
	more  []string
	n     int
}

// Add adds the ID of an instance.
func (t *Tried) Add(id string) {
	if t.n < len(t.first) {
		t.first[t.n] = id
	} else {
		t.more = append(t.more, id)
	}
	t.n++
}

// Has reports whether an instance is in the set. A nil set is empty.
func (t *Tried) Has(id string) bool { return t != nil && t.has(id) }

func (t *Tried) has(id string) bool {
	return slices.Contains(t.first[:min(t.n, len(t.first))], id) || slices.Contains(t.more, id)
}

// Len returns the number of instances in the set. A nil set is empty.
func (t *Tried) Len() int {
	if t == nil {
		return 0
	}
	return t.n
}

// Reset empties the set.
func (t *Tried) Reset() { *t = Tried{more: t.more[:0]} }

// Acquire chooses an instance for a call. The caller must end the call with [Call.Done].
//
// The first Acquire waits until the instances are known. It returns an error when ctx ends or, if ctx has no deadline,
// when the source fails. Later calls do not wait for the source.
//
// The error matches [registry.ErrServiceNotFound] or [registry.ErrNoHealthyInstances] if the source has reported that,
// [ErrAllTried] if the query excludes all instances, [breaker.ErrOpen] if all circuit breakers reject the call,
// [ErrClosed], or the error of ctx.
func (s *Service) Acquire(ctx context.Context, q Query) (Call, error) {
	return s.acquire(ctx, &q) // The compiler inlines Acquire, so the query is not copied.
}

func (s *Service) acquire(ctx context.Context, q *Query) (Call, error) {
	c := s.candidates.Load()
	if c == nil || c.next.Happened() || !s.used.Load() { // This test saves a function call.
		var err error
		if c, err = s.current(ctx); err != nil {
			return Call{}, err
		}
	}
	var now time.Duration
	if s.usesResults {
		now = s.balancer.now()
	}
	view := &c.home
	if q.Zone != "" || q.Filter != "" {
		view = s.viewOf(c, viewKey{cmp.Or(q.Zone, s.balancer.options.zone), q.Filter})
	}
	if s.balancer.options.breaker != nil {
		return s.acquireWithBreakers(ctx, c, view, q, now)
	}
	var e *endpoint
	if view.far == nil && view.near.picker != nil { // This is the usual case. It saves two function calls.
		e = view.near.picker.pick(q.Key, q.Tried, now, q.Stream)
	}
	if e == nil {
		if e = view.pick(q.Key, q.Tried, now, q.Stream); e == nil {
			return Call{}, s.noCandidate(c, view, nil)
		}
	}
	if !s.countsCalls {
		return Call{service: s, endpoint: e}, nil
	}
	return s.newCall(e, q, now, nil), nil
}

func (s *Service) noCandidate(c *candidates, v *view, rejection error) error {
	switch {
	case v.err != nil:
		return v.err
	case rejection != nil:
		return fmt.Errorf("no instance of service %q accepts calls: %w", s.name, rejection)
	case c.ejected > 0:
		return fmt.Errorf("%w: service %q, except for %d that are ejected", ErrAllTried, s.name, c.ejected)
	default:
		return fmt.Errorf("%w: service %q", ErrAllTried, s.name)
	}
}
