package watch

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// Selection is what a client watches.
type Selection struct {
	All      bool           // all services, including future ones
	Services []string       // unless All is set; they may not exist yet
	Query    registry.Query // selects instances; an empty status means [registry.StatusAny]

	// Joining are those of Services for which a client that resumes has no data yet.
	Joining []string

	// Checksum ends the first events with a bookmark that has the checksum of Services.
	Checksum bool

	// Visible reports whether All includes a service.
	// If Visible is nil, All includes every service.
	Visible func(service string) bool

	// Reserve is called for each encoding that the events refer to, except for a [smallEvent]. Its
	// error ends [Cursor.Advance]. It may be nil.
	Reserve func(*catalog.Encoding) error
}

// Cursor is the position of one client. It must not be used concurrently.
type Cursor struct {
	Selection // with its defaults, and the services sorted; do not change it

	key [sha256.Size]byte // of the query

	position uint64
	synced   bool // the client has the selected instances as of the position
	reset    bool // the client must discard what it has
	started  bool // Advance was called since the creation or the last Reset

	onlyEncoded bool // during AdvanceIfCheap
}

// New returns the cursor of a client that has no data yet.
func New(s Selection) *Cursor {
	s.Query.Status = cmp.Or(s.Query.Status, registry.StatusAny)
	if s.Visible == nil {
		s.Visible = func(string) bool { return true }
	}
	if s.Reserve == nil {
		s.Reserve = func(*catalog.Encoding) error { return nil }
	}
	s.Services = slices.Compact(slices.Sorted(slices.Values(s.Services)))
	s.Joining = slices.Sorted(slices.Values(s.Joining))
	return &Cursor{Selection: s, key: hashOf(s.Query), reset: s.All}
}

// Resume returns the cursor of a client that has the selected instances as of a position. The
// position must not be higher than the index of the states that are passed to [Cursor.Advance].
func Resume(s Selection, position uint64) *Cursor {
	c := New(s)
	c.position = position
	c.synced = true
	c.reset = false
	return c
}

// Reset makes the client discard its data and start again, because its position belongs to another
// history.
func (c *Cursor) Reset() {
	c.position = 0
	c.synced = false
	c.reset = true
	c.started = false
}

// Position returns the index of the last state that the client has completely.
func (c *Cursor) Position() uint64 { return c.position }

// Synced reports whether the client has the state at the position.
// Otherwise the next events are its first ones.
func (c *Cursor) Synced() bool { return c.synced }

// Advance returns the events that bring the client from its position to a state. Only the last
// event has an ID, so a client can't resume between two events of the same state. If nothing has
// changed for the client, the first call returns a bookmark with the age of the state, and later
// calls return nothing.
//
// The events do not refer to the state, so a client that does not read them keeps no old state in
// memory. A caller that can't send all of them must discard the cursor. The client resumes with its
// last ID.
//
// A filter stops when ctx ends. After an error the cursor is unchanged.
func (c *Cursor) Advance(ctx context.Context, state *catalog.State, age time.Duration) ([]Event, error) {
	events, err := c.events(ctx, state)
	if err != nil {
		return nil, err
	}

	firstCall := !c.started
	c.position = max(c.position, state.Index())
	c.synced = true
	c.reset = false
	c.started = true
	c.Joining = nil

	switch last := len(events) - 1; {
	case firstCall && c.Checksum:
		events = append(events, bookmark(api.Bookmark{Index: c.position, Checksum: new(c.checksum(state))}, age))
	case last < 0 && !firstCall:
		// Nothing has changed for the client.
	case last < 0, events[last].Kind == api.EventReset:
		// The client needs an event with an ID, and a reset never has one.
		events = append(events, bookmark(api.Bookmark{Index: c.position}, age))
	default:
		events[last].Last = true
		events[last].ID = c.position
	}
	return events, nil
}

func (c *Cursor) checksum(state *catalog.State) (sum uint32) {
	for _, name := range c.Services {
		sum += state.Checksum(name)
	}
	return sum
}

// hasAllServices reports whether the client has each service as of the position.
func (c *Cursor) hasAllServices() bool { return c.synced && len(c.Joining) == 0 }

const (
	// fewServices is the number of services up to which it is cheap to look up each of them. With
	// more, a cursor first asks the state which of them have changed.
	fewServices = 8

	// smallEvent is the size up to which [Cursor.AdvanceIfCheap] does not pass an event to
	// [Selection.Reserve].
	smallEvent = 512
)

// ErrNotCheap is the error of [Cursor.AdvanceIfCheap].
var ErrNotCheap = errors.New("watch events are too expensive to compute inline")

// AdvanceIfCheap is like [Cursor.Advance] if the client watches a few services by name, and other
// clients have already encoded their changes. That is the usual case when many clients watch a
// service. Otherwise it returns [ErrNotCheap].
func (c *Cursor) AdvanceIfCheap(ctx context.Context, state *catalog.State, age time.Duration) ([]Event, error) {
	watchesFew := !c.All && len(c.Services) <= fewServices
	needsCostlyWork := !c.hasAllServices() || c.Query.Filter != nil // for snapshots, or for the filter
	if !watchesFew || needsCostlyWork {
		return nil, ErrNotCheap
	}
	c.onlyEncoded = true
	defer func() { c.onlyEncoded = false }()
	return c.Advance(ctx, state, age)
}

// Bookmark returns an event that moves the client to an index. Call it only if nothing that the
// client watches has changed since the last state. With ack, the event asks the client for an
// acknowledgement.
func (c *Cursor) Bookmark(index uint64, age time.Duration, ack bool) Event {
	c.position = max(c.position, index)
	return bookmark(api.Bookmark{Index: c.position, Ack: ack}, age)
}

// events returns the events of Advance, without an ID.
func (c *Cursor) events(ctx context.Context, state *catalog.State) (events []Event, err error) {
	reset := c.reset
	if c.All && c.synced {
		// The state can't tell which services have disappeared before its change log begins.
		reset = reset || c.position < state.ChangeLogFloor()
	}
	if reset {
		events = append(events, NewEvent(api.EventReset, api.Bookmark{Index: state.Index()}))
	}
	if !c.All {
		return c.namedEvents(ctx, state, events)
	}

	var services iter.Seq[*catalog.Service]
	eventOf := c.changes
	if reset {
		services = state.Services()
		eventOf = c.snapshotIfAny
	} else {
		services = slices.Values(state.ChangedSince(c.position))
	}
	for s := range services {
		if !c.Visible(s.Name()) {
			continue
		}
		e, err := eventOf(ctx, s)
		if err != nil {
			return nil, err
		}
		if len(e.Data) > 0 {
			events = append(events, e)
		}
	}
	return events, nil
}

// namedEvents appends the events of the services that are watched by name.
func (c *Cursor) namedEvents(ctx context.Context, state *catalog.State, events []Event) ([]Event, error) {
	names := c.Services
	if c.hasAllServices() && len(names) > fewServices {
		names = state.ChangedAmong(names, c.position)
	}
	for _, name := range names {
		e, err := c.named(ctx, state, name)
		if err != nil {
			return nil, err
		}
		if len(e.Data) > 0 {
			events = append(events, e)
		}
	}
	return events, nil
}

// named returns the event for a service that is watched by name. Like the following methods, it
// returns an event without data if there is nothing to send.
func (c *Cursor) named(ctx context.Context, state *catalog.State, name string) (Event, error) {
	s := state.Service(name)
	if s == nil {
		s = state.Tombstone(name)
	}
	_, joins := slices.BinarySearch(c.Joining, name)
	clientHasIt := c.synced && !joins
	switch {
	case s != nil && clientHasIt:
		return c.changes(ctx, s)
	case s != nil:
		return c.snapshot(ctx, s)
	case !clientHasIt || c.position < state.ChangeLogFloor():
		// The service does not exist. The client may still have instances if they disappeared
		// before the change log begins.
		empty := api.DiscoverResponse{
			Index:     state.Index(),
			Service:   name,
			Instances: []*registry.Instance{},
			Policy:    state.Policy(name),
		}
		e := NewEvent(api.EventSnapshot, empty)
		if empty.Policy == nil {
			return e, nil
		}
		return e, c.Reserve(&catalog.Encoding{Data: e.Data})
	default:
		return Event{}, nil
	}
}

// snapshotIfAny returns the selected instances of a service if there are any, or if it has a
// policy.
func (c *Cursor) snapshotIfAny(ctx context.Context, s *catalog.Service) (Event, error) {
	for i := range s.Instances() {
		if c.Query.Filter != nil && ctx.Err() != nil {
			return Event{}, context.Cause(ctx)
		}
		if s.Policy() != nil || c.Query.Match(i) {
			return c.snapshot(ctx, s)
		}
	}
	return Event{}, nil
}

// snapshot returns all selected instances of a service or a tombstone.
func (c *Cursor) snapshot(ctx context.Context, s *catalog.Service) (Event, error) {
	return c.shared(s, api.EventSnapshot, 0, func() ([]byte, error) {
		return encodeInstances(ctx, s, c.Query)
	})
}

// changes returns what changed in a service since the position: a delta, or a snapshot if the
// change log does not reach back that far.
func (c *Cursor) changes(ctx context.Context, s *catalog.Service) (Event, error) {
	if s.Index() <= c.position {
		return Event{}, nil
	}
	from, known := s.IndexAt(c.position) // Clients with different positions can share a delta.
	if !known {
		return c.snapshot(ctx, s)
	}
	return c.shared(s, api.EventDelta, from, func() ([]byte, error) { return c.delta(ctx, s, from) })
}

func (c *Cursor) delta(ctx context.Context, s *catalog.Service, from uint64) ([]byte, error) {
	body := api.Delta{
		Index:     s.Index(),
		Service:   s.Name(),
		Preserved: preservationOf(s),
		Upserted:  []*registry.Instance{},
		Removed:   []string{},
	}
	diffs, _ := s.DiffSince(from)
	for _, d := range diffs {
		switch {
		case c.Query.Filter != nil && ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case d.New != nil && c.Query.Match(d.New):
			body.Upserted = append(body.Upserted, d.New)
		case c.mayHave(ctx, d.Previous):
			body.Removed = append(body.Removed, d.ID)
		}
	}
	if len(body.Upserted)+len(body.Removed) == 0 {
		return nil, nil
	}
	return encode(body), nil
}

// mayHave reports whether the client may have received an instance, given the earlier versions of
// that instance. The change log does not contain versions in which only the output or the reason of
// a check changed, so a filter on those fields may have selected any instance. After the end of ctx,
// the result is true, which is always safe.
func (c *Cursor) mayHave(ctx context.Context, versions []*registry.Instance) bool {
	filtered := c.Query.Filter != nil
	usesField := func(name string) bool { return filtered && strings.Contains(c.Query.Filter.String(), name) }
	if usesField("output") || usesField("reason") {
		return true
	}
	return slices.ContainsFunc(versions, func(i *registry.Instance) bool {
		if filtered && ctx.Err() != nil {
			return true
		}
		return c.Query.Match(i)
	})
}
