package watch

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// Selection is what a client watches.
type Selection struct {
	All      bool           // all services, including future ones
	Services []string       // unless All is set; they may not exist yet
	Query    registry.Query // selects instances; an empty status means [registry.StatusAny]

	// Visible reports whether All includes a service. Nil means that it includes each.
	Visible func(service string) bool
}

// Event is one event of a watch stream.
type Event struct {
	Kind api.EventType
	Data []byte // JSON in one line; shared by many clients, so do not change it

	// Last means that the client has a complete state after this event. ID is the index of this state.
	Last bool
	ID   uint64
}

// NewEvent returns an event without an ID. The body is a type of package api.
func NewEvent(kind api.EventType, body any) Event { return Event{Kind: kind, Data: encode(body)} }

func encode(body any) []byte {
	b, err := api.Encode(body)
	if err != nil {
		panic(fmt.Sprintf("watch: encode an event: %v", err)) // Strings and numbers can't fail.
	}
	return b
}

// bookmark returns an event without changes. The age tells how long the node has not confirmed its state with the leader.
func bookmark(index uint64, age time.Duration) Event {
	rounded := registry.Duration(age.Truncate(time.Millisecond))
	e := NewEvent(api.EventBookmark, api.Bookmark{Index: index, Age: &rounded})
	e.Last, e.ID = true, index
	return e
}

// Cursor is the position of one client. It must not be used concurrently.
type Cursor struct {
	all      bool
	visible  func(service string) bool
	services []string
	query    registry.Query
	key      string // the query in a canonical form

	position uint64
	synced   bool // the client has the selected instances as of the position
	reset    bool // the client must discard what it has
	started  bool // Advance was called
}

// New returns the cursor of a client that has no data yet.
func New(s Selection) *Cursor {
	s.Query.Status = cmp.Or(s.Query.Status, registry.StatusAny)
	if s.Visible == nil {
		s.Visible = func(string) bool { return true }
	}
	return &Cursor{
		all: s.All, visible: s.Visible, services: slices.Compact(slices.Sorted(slices.Values(s.Services))),
		query: s.Query, key: canonical(s.Query), reset: s.All,
	}
}

// Resume returns the cursor of a client that has the selected instances as of a position. The position must not be
// higher than the index of the states that are passed to [Cursor.Advance].
func Resume(s Selection, position uint64) *Cursor {
	c := New(s)
	c.position, c.synced, c.reset = position, true, false
	return c
}

// Reset makes the client discard its data and start again, because its position belongs to another history.
func (c *Cursor) Reset() { c.position, c.synced, c.reset, c.started = 0, false, true, false }

// Position returns the index of the last state that the client has completely.
func (c *Cursor) Position() uint64 { return c.position }

// Synced reports whether the client has the state at the position. Otherwise the next events are its first ones.
func (c *Cursor) Synced() bool { return c.synced }

// Advance returns the events that bring the client from its position to a state. Only the last event has an ID, so a
// client can't resume between two events of the same state. If nothing has changed for the client, the first call returns a
// bookmark with the age of the state, and later calls return nothing.
//
// The events do not refer to the state, so a client that does not read them keeps no old state in memory. A caller that can't
// send all of them must discard the cursor. The client resumes with its last ID.
func (c *Cursor) Advance(state *catalog.State, age time.Duration) []Event {
	events, started := c.events(state), c.started
	c.position, c.synced, c.reset, c.started = max(c.position, state.Index()), true, false, true
	switch last := len(events) - 1; {
	case last < 0 && started:
		return nil
	case last < 0, events[last].Kind == api.EventReset: // A reset has no ID.
		return append(events, bookmark(c.position, age))
	default:
		events[last].Last, events[last].ID = true, c.position
		return events
	}
}

// Bookmark returns an event that moves the client to an index. Nothing that it watches may have changed since the last
// state.
func (c *Cursor) Bookmark(index uint64, age time.Duration) Event {
	c.position = max(c.position, index)
	return bookmark(c.position, age)
}

// events returns the events of Advance, without an ID.
func (c *Cursor) events(state *catalog.State) (events []Event) {
	reset := c.reset || c.all && c.synced && c.position < state.ChangeLogFloor()
	if reset {
		events = append(events, NewEvent(api.EventReset, api.Bookmark{Index: state.Index()}))
	}
	switch {
	case !c.all:
		for _, name := range c.services {
			if e, ok := c.named(state, name); ok {
				events = append(events, e)
			}
		}
	case reset:
		for s := range state.Services() {
			if c.visible(s.Name()) && c.matchesAny(s) {
				events = append(events, c.snapshot(s))
			}
		}
	default:
		for _, s := range state.ChangedSince(c.position) {
			if !c.visible(s.Name()) {
				continue
			}
			if e, ok := c.changes(s); ok {
				events = append(events, e)
			}
		}
	}
	return events
}

// named returns the event for a service that is watched by name, or false if there is nothing to send.
func (c *Cursor) named(state *catalog.State, name string) (Event, bool) {
	s := state.Service(name)
	if s == nil {
		s = state.Tombstone(name)
	}
	switch {
	case s != nil && c.synced:
		return c.changes(s)
	case s != nil:
		return c.snapshot(s), true
	default:
		// The service does not exist. The client may still have instances if they disappeared before the change log begins.
		empty := api.DiscoverResponse{Index: state.Index(), Service: name, Instances: []*registry.Instance{}}
		return NewEvent(api.EventSnapshot, empty), !c.synced || c.position < state.ChangeLogFloor()
	}
}

func (c *Cursor) matchesAny(s *catalog.Service) bool {
	for i := range s.Instances() {
		if c.query.Match(i) {
			return true
		}
	}
	return false
}

// snapshot returns all selected instances of a service or a tombstone.
func (c *Cursor) snapshot(s *catalog.Service) Event {
	key := catalog.EncodingKey{Kind: string(api.EventSnapshot), Query: c.key}
	return Event{Kind: api.EventSnapshot, Data: s.EncodedAs(key, func(s *catalog.Service) []byte {
		return encode(Discover(s, c.query))
	})}
}

// changes returns what changed in a service since the position: a delta, or a snapshot if the change log does not reach
// back that far. It returns false if no selected instance changed.
func (c *Cursor) changes(s *catalog.Service) (Event, bool) {
	if s.Index() <= c.position {
		return Event{}, false
	}
	from, known := s.IndexAt(c.position) // Clients with different positions can share a delta.
	if !known {
		return c.snapshot(s), true
	}
	key := catalog.EncodingKey{Kind: string(api.EventDelta), From: from, Query: c.key}
	data := s.EncodedAs(key, func(s *catalog.Service) []byte { return c.delta(s, from) })
	return Event{Kind: api.EventDelta, Data: data}, len(data) > 0
}

func (c *Cursor) delta(s *catalog.Service, from uint64) []byte {
	body := api.Delta{
		Index: s.Index(), Service: s.Name(), Preserved: preservationOf(s),
		Upserted: []*registry.Instance{}, Removed: []string{},
	}
	diffs, _ := s.DiffSince(from)
	for _, d := range diffs {
		switch {
		case d.New != nil && c.query.Match(d.New):
			body.Upserted = append(body.Upserted, d.New)
		case c.mayHave(d.Previous):
			body.Removed = append(body.Removed, d.ID)
		}
	}
	if len(body.Upserted)+len(body.Removed) == 0 {
		return nil
	}
	return encode(body)
}

// mayHave reports whether a client may have received an instance with these earlier versions. The change log does not contain
// versions in which only an output changed, so a filter on outputs may have selected any of them.
func (c *Cursor) mayHave(versions []*registry.Instance) bool {
	return c.query.Filter != nil && strings.Contains(c.query.Filter.String(), "output") ||
		slices.ContainsFunc(versions, c.query.Match)
}

// Discover returns the instances of a service that match a query. Reads and snapshot events have this form.
func Discover(s *catalog.Service, query registry.Query) api.DiscoverResponse {
	return api.DiscoverResponse{Index: s.Index(), Service: s.Name(), Instances: s.Select(query), Preserved: preservationOf(s)}
}

// preservationOf returns why instances of a service are preserved, or nil if none is.
func preservationOf(s *catalog.Service) *api.Preservation {
	if s.Preserved() == 0 {
		return nil
	}
	for i := range s.Instances() {
		for _, c := range i.Checks {
			if c.Preserved && i.Preserved() {
				return &api.Preservation{Reason: fmt.Sprintf("%d of %d instances in discovery are kept, such as %s: %s",
					s.Preserved(), s.Healthy(), i.ID, c.Output)}
			}
		}
	}
	return nil
}

// canonical returns a text that is equal for equivalent queries.
func canonical(q registry.Query) string {
	form := struct {
		Status   registry.Status
		Tags     []string
		Zone     string
		Metadata map[string]string
		Filter   string
	}{q.Status, slices.Compact(slices.Sorted(slices.Values(q.Tags))), q.Zone, q.Metadata, ""}
	if q.Filter != nil {
		form.Filter = q.Filter.String()
	}
	text, _ := json.Marshal(form) // Strings can't fail, and JSON sorts the keys of maps.
	return string(text)
}
